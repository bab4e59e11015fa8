from pychain.testing.netview.simulated import *  # noqa: F403
