"""The node's API: JSON-RPC, REST, server-sent events, metrics and the explorer. It runs on every runtime.

- `backend` is the interface to the node and its runtime, and `context` holds the state that is kept between calls.
- `method` turns typed functions into JSON-RPC methods. `methods` holds these functions, and `views` their results.
- `jsonrpc` serves calls, `rest` serves read-only resources, and `events` serves the event stream.
- `route_table` lists the HTTP routes that a runtime mounts.
"""
