"""Saves matplotlib plots to files. Import this module only when a plot is needed."""

from __future__ import annotations

from collections.abc import Mapping
from io import BytesIO
from pathlib import Path
from types import MappingProxyType

from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from pychain.system.files import write_whole

DPI = 144
SOURCE_FIELDS: Mapping[str, str] = MappingProxyType({"png": "Description", "svg": "Description", "pdf": "Subject"})
"""For each format, the metadata field that records how the plot was made."""


def formats() -> set[str]:
    """Returns the file extensions that matplotlib can write."""
    return set(FigureCanvasAgg.get_supported_filetypes())


def save(figure: Figure, path: Path, title: str = "", source: str = "") -> None:
    """Save a plot in the format of the file's extension.

    `title` and `source` (how it was made) go into its metadata.
    """
    picture = BytesIO()
    ending = path.suffix.removeprefix(".")
    file_metadata = {"Title": title, SOURCE_FIELDS[ending]: source} if source and ending in SOURCE_FIELDS else None
    figure.savefig(picture, dpi=DPI, format=ending, metadata=file_metadata)
    write_whole(path, picture.getvalue(), private=False)
