"""A pytest plugin that gives this machine the long names and the load of a large one. `.ci/unfriendly.py` loads it."""

import os
from dataclasses import replace

import pytest

CPU_NAME = "AMD Ryzen Threadripper PRO 7995WX with 96-Cores."  # x86 has room for 48 characters
FEATURES = ("ssse3", "sse4.1", "avx", "avx2", "bmi2", "fma", "sha_ni", "avx512f", "avx512vl", "avx512ifma")
COMPILER = f"clang 22.1.8 (https://github.com/llvm/llvm-project.git {'0123456789' * 4})"


@pytest.fixture(autouse=True)
def large_machine(monkeypatch):
    from pychain import native  # only now, because conftest.py must first remove PYCHAIN_KERNEL

    cpu = native.cpu()
    # The real features stay, because they say which kernels can run.
    features = tuple(dict.fromkeys([*cpu.features, *FEATURES]))
    monkeypatch.setattr(native, "cpu", lambda: replace(cpu, name=CPU_NAME, features=features, compiler=COMPILER))
    monkeypatch.setattr(os, "getloadavg", lambda: (1234.56,) * 3)
