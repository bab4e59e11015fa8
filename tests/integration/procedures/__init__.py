"""Follows the manual's procedures for payments on nodes, and checks that each order is paid exactly once.

`steps.py` has the steps as code. No test reads the manual, so change that file together with the pages that it names.
"""
