"""The routes under `/web/`, by which a browser takes part with its own key and without the API password.

- `login` turns a signature into a cookie that allows reading.
- `calls` accepts signed transfers and dry runs.
"""
