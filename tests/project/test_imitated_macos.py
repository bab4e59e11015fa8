"""`.ci/macos` really gives a test's processes the properties of macOS. Otherwise its stage would prove nothing."""

import errno
import os
import socket
import subprocess
import sys
from pathlib import Path

import lmdb
import pytest

pytestmark = pytest.mark.skipif("not config.getoption('--imitated-macos')", reason="only .ci/macos imitates macOS")


def test_imitation_has_each_known_property(tmp_path: Path) -> None:
    assert sys.platform == "darwin"
    with socket.socket() as listener, pytest.raises(OSError, match=f"Errno {errno.EADDRNOTAVAIL}"):
        listener.bind(("127.0.0.2", 0))
    (tmp_path / "é€🔑").touch()
    with pytest.raises(OSError, match=f"Errno {errno.EILSEQ}"):
        (tmp_path / "caf\udce9.txt").touch()
    with lmdb.open(str(tmp_path)) as store:
        assert store.stat()["psize"] == 16384
    assert not os.path.exists("/proc/self")
    assert not os.access("/dev/shm", os.W_OK)


def test_imitation_reaches_an_isolated_child() -> None:
    code = "import os; from pychain.devnet import stores; print(stores.USES_SEMAPHORES, os.path.exists('/proc'))"
    assert subprocess.check_output([sys.executable, "-I", "-O", "-c", code], text=True) == "True False\n"
