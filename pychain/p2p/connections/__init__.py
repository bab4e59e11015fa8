"""A connection from its bytes to its messages: channels, frames, states and rate limits. Start reading at `peer`."""
