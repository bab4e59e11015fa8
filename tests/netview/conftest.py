"""Reuses the browser fixtures of the explorer's tests."""

from tests.integration.explorer.conftest import chromium

__all__ = ["chromium"]
