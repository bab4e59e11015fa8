# The settings of the site. `.ci/site` adds the menu, and runs Zensical with them in build/site.
site_name: pychain
site_description: The manual of pychain, a proof-of-work blockchain node in Python with a C core.
docs_dir: source
site_dir: html
use_directory_urls: false # a page stays in its directory, so that paths in <img> work as on a forge
extra_css: [site.css]
theme:
  font: false # the fonts would be loaded from another host
  features: [content.code.copy, navigation.footer, search.highlight, toc.follow]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
validation:
  invalid_links: true
  invalid_link_anchors: true
markdown_extensions:
  - attr_list
  - sane_lists
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: { permalink: true }
