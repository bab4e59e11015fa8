"""Attackers on real sockets: how much memory they may cost, and that honest peers are served meanwhile."""
