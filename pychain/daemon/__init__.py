"""The node as a process: the event loop, sockets, threads, the store on disk, settings and the log."""
