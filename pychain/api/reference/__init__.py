"""The descriptions of the API, generated from its typed methods: docs/api.md, OpenAPI and OpenRPC."""
