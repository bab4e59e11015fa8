"""Bundles the network view's styles, scripts and a recording into one self-contained HTML file."""

import base64
import posixpath
import re
from importlib.resources import files

PAGE = "index.html"
STATIC_FOLDERS = {"explorer/": ("pychain.api.explorer", "static"), "": ("pychain.netview", "static")}
"""Maps a URL prefix to the package and folder that hold its static files."""
POLICY = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:"
_IMPORT = re.compile(r'^import (\{[^}]*\}) from "([^"]+)";$', re.MULTILINE)
_EXPORT = re.compile(r"^export (?:async )?(?:function|class|const) (\w+)", re.MULTILINE)
_STYLE = re.compile(r'<link rel="stylesheet" href="([^"]+)">')
_SCRIPT = re.compile(r'<script src="([^"]+)"></script>')
_MAIN = re.compile(r'<script type="module" src="([^"]+)"></script>')
_PRELOAD = re.compile(r'\s*<link rel="modulepreload"[^>]*>')
_ICON = re.compile(r'href="([^"]+\.svg)" type="image/svg\+xml"')


def document(recording: bytes) -> bytes:
    """Returns the page as one HTML file with everything inlined. `recording` is the JSON from `Recording.since(0)`."""
    page = _PRELOAD.sub("", _text(PAGE))
    page = page.replace("<head>", f'<head>\n    <meta http-equiv="content-security-policy" content="{POLICY}">', 1)
    page = _ICON.sub(lambda found: f'href="{_data_url(found[1])}" type="image/svg+xml"', page)
    page = _STYLE.sub(lambda found: f"<style>\n{_text(found[1])}</style>", page)
    page = _SCRIPT.sub(lambda found: f"<script>\n{_text(found[1])}</script>", page)
    data = recording.decode().replace("<", "\\u003c")  # so that no `</script>` in the data can end the element
    script = f'<script type="application/json" id="recording">{data}</script>\n    <script type="module">\n'
    return _MAIN.sub(lambda found: script + "\n".join(_inline_module(found[1], {})) + "\n    </script>", page).encode()


def _inline_module(path: str, done: dict[str, str]) -> list[str]:
    """Returns the JavaScript module at `path` and its imports as inline code, dependencies first.

    Each module becomes a function call that returns its exports. `done` maps the modules already inlined to their
    variable names.
    """
    if path in done:
        return []
    done[path] = f"module{len(done)}"
    text = _text(path)
    before: list[str] = []
    for _, other in _IMPORT.findall(text):
        before += _inline_module(_resolve_import(path, other), done)
    text = _IMPORT.sub(
        lambda found: f"const {found[1].replace(' as ', ': ')} = {done[_resolve_import(path, found[2])]};", text
    )
    exports = ", ".join(_EXPORT.findall(text))
    body = re.sub(r"^export ", "", text, flags=re.MULTILINE)
    return [*before, f"const {done[path]} = (() => {{\n{body}return {{ {exports} }};\n}})();"]


def _resolve_import(path: str, other: str) -> str:
    """Resolve the import path `other` relative to the module at `path`."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), other))


def _text(path: str) -> str:
    return _read(path).decode().replace("\r\n", "\n")  # Git for Windows may have changed the line ends


def _data_url(path: str) -> str:
    """Returns the SVG file at `path` as a data URL."""
    return f"data:image/svg+xml;base64,{base64.b64encode(_read(path)).decode()}"


def _read(path: str) -> bytes:
    """Read the static file that the page refers to as `path`."""
    start = next(start for start in STATIC_FOLDERS if path.startswith(start))
    package, folder = STATIC_FOLDERS[start]
    return (files(package) / folder / path.removeprefix(start)).read_bytes()
