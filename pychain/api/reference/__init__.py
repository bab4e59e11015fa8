"""The descriptions of the API, generated from its typed methods: docs/reference/api.md, OpenAPI and OpenRPC."""
