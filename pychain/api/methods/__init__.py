"""The JSON-RPC methods, one module for each topic. `control.GROUPS` lists them all."""
