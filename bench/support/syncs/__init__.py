"""The parts of `syncs.py`: its chains, its random situations, its model of links, and the simulation of one sync."""
