"""The page as one HTML file: styles, modules and the recording are put into it, and it needs nothing else."""

from __future__ import annotations

import base64
import posixpath
import re
from importlib.resources import files

PAGE = "index.html"
PLACES = {"explorer/": ("pychain.api.explorer", "static"), "": ("pychain.testing.netview", "static")}
"""Where the files are that the page names, by the beginning of their paths."""
POLICY = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:"
_IMPORT = re.compile(r'^import (\{[^}]*\}) from "([^"]+)";$', re.MULTILINE)
_EXPORT = re.compile(r"^export (?:async )?(?:function|class|const) (\w+)", re.MULTILINE)
_STYLE = re.compile(r'<link rel="stylesheet" href="([^"]+)">')
_SCRIPT = re.compile(r'<script src="([^"]+)"></script>')
_MAIN = re.compile(r'<script type="module" src="([^"]+)"></script>')
_PRELOAD = re.compile(r'\s*<link rel="modulepreload"[^>]*>')
_ICON = re.compile(r'href="([^"]+\.svg)" type="image/svg\+xml"')


def document(recording: bytes) -> bytes:
    """The page with a recording, as `Recording.since(0)` gives it."""
    page = _PRELOAD.sub("", _text(PAGE))
    page = page.replace("<head>", f'<head>\n    <meta http-equiv="content-security-policy" content="{POLICY}">', 1)
    page = _ICON.sub(lambda found: f'href="{_image(found[1])}" type="image/svg+xml"', page)
    page = _STYLE.sub(lambda found: f"<style>\n{_text(found[1])}</style>", page)
    page = _SCRIPT.sub(lambda found: f"<script>\n{_text(found[1])}</script>", page)
    data = recording.decode().replace("<", "\\u003c")  # no text of it can end the element
    script = f'<script type="application/json" id="recording">{data}</script>\n    <script type="module">\n'
    return _MAIN.sub(lambda found: script + "\n".join(_modules(found[1], {})) + "\n    </script>", page).encode()


def _modules(path: str, done: dict[str, str]) -> list[str]:
    """A module after those that it imports: each is a function that returns its exports."""
    if path in done:
        return []
    done[path] = f"module{len(done)}"
    text = _text(path)
    before: list[str] = []
    for _, other in _IMPORT.findall(text):
        before += _modules(_joined(path, other), done)
    text = _IMPORT.sub(lambda found: f"const {found[1].replace(' as ', ': ')} = {done[_joined(path, found[2])]};", text)
    exports = ", ".join(_EXPORT.findall(text))
    body = re.sub(r"^export ", "", text, flags=re.MULTILINE)
    return [*before, f"const {done[path]} = (() => {{\n{body}return {{ {exports} }};\n}})();"]


def _joined(path: str, other: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), other))


def _text(path: str) -> str:
    return _read(path).decode()


def _image(path: str) -> str:
    return f"data:image/svg+xml;base64,{base64.b64encode(_read(path)).decode()}"


def _read(path: str) -> bytes:
    start = next(start for start in PLACES if path.startswith(start))
    package, folder = PLACES[start]
    return (files(package) / folder / path.removeprefix(start)).read_bytes()
