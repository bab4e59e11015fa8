"""The block explorer. The files in `static` are served unchanged under `/`, and `index.html` at `/` itself."""
