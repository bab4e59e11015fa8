"""The path under which programs import the recorder of the network view. The code is in `pychain.testing.netview`."""
