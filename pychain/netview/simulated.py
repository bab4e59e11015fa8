"""Records a simulation for the network view."""

from pychain.testing.netview.simulated import record as record
