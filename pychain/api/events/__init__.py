"""Streams the node's events to any number of listeners, as server-sent events.

- `views` defines the JSON data of each event.
- `ring` keeps recent events for listeners that reconnect.
- `broadcast` sends new events to all listeners, each at its own pace.
- `stream` serves one listener.
"""
