"""A small HTTP/1.1 server on the node's event loop. It is built on httptools and does not depend on the API.

`message` defines requests and responses. `connection` serves one client, and `server` manages all connections. `guard`
and `limiter` control access, and `assets` serves static files.
"""
