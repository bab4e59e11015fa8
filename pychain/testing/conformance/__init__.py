"""The consensus conformance suite. Each case has named blocks, a fork diagram, and the answers that a node must give.

    python -m pychain.testing.conformance -- COMMAND      # tests any implementation over JSON-RPC

`limits` defines the test network, `story` is the language of the cases, and `cases` lists them all and explains their
diagrams. `driver` is the interface of a chain under test, which `reference` implements with the specification and `rpc`
over HTTP. `story.play` runs a case on a driver.
"""
