"""Prometheus metrics. `families` collects the values, and `exposition` serves them at /metrics."""
