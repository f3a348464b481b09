# `make docs` builds the manual into build/manual. The hook derives the navigation from docs/README.md.
site_name: Kibubu
site_dir: build/manual
strict: true
use_directory_urls: false
hooks:
  - deploy/packaging/manual_site.py
plugins:
  - search
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: material
  font: false
  features:
    - content.code.copy
    - navigation.footer
markdown_extensions:
  - tables
  - toc:
      permalink: true
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
