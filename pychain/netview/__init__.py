"""The network view, a web page that shows a whole network live or from a recording.

`recording` holds a network's events as data. `simulated` records a simulation, and `devnet` records real nodes. `site`
serves a recording with the page in `static`, and `document` packs both into one HTML file.
"""
