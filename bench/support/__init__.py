"""Code that the benchmarks share."""

import sys
from importlib import import_module
from pathlib import Path

# The benchmarks use helpers of the tests. pychain is imported first, because the checkout on the path would hide an
# editable installation of another version, and a benchmark would compare this checkout with itself.
import_module("pychain")
sys.path.append(str(Path(__file__).resolve().parents[2]))
