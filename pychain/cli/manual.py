"""Finds the manual on this machine, so that a user can open the page that a message names."""

import os
import re

_PAGE = r"(?<= in )docs/((?:topics|operations|reference|extras)/[\w/-]+\.md)"


def find_manual() -> str:
    """Returns the folder `docs`, which is inside an installed package, and beside the package in a clone."""
    package = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
    installed = os.path.join(package, "docs")
    return installed if os.path.isdir(installed) else os.path.join(os.path.dirname(package), "docs")


def locate_pages(message: str) -> str:
    """Returns a message in which each page of the manual has its full path."""

    def locate(page: re.Match[str]) -> str:
        path = os.path.join(find_manual(), page[1])
        return path if os.path.exists(path) else page[0]  # the message may quote one of the user's own files

    return re.sub(_PAGE, locate, message) if "docs/" in message else message
