"""The network view: one page that shows a whole network, live or as a recording.

`recording` is what has happened in a network, as data; `simulated` and `devnet` make one of a simulation and of real
nodes. `site` serves it with the page in `static`; `document` packs both into one HTML file.
"""
