"""Code that the benchmarks share."""

import sys
from pathlib import Path

# The benchmarks use helpers of the tests. The checkout comes last, so that it cannot hide an installed pychain.
sys.path.append(str(Path(__file__).resolve().parents[2]))
