"""A node with its store, driver and worker threads, but without sockets. Start reading at `driver`."""
