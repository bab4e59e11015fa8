"""The read-only REST resources under /api/v1, defined by typed functions like the JSON-RPC methods.

Each module holds the resources of one topic. `api.endpoint` serves them, `api.site` lists them, and
`api.reference.openapi` documents them.
"""
