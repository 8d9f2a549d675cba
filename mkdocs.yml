# The manual as a site (make docs). It works offline and loads nothing from the network.
site_name: demi
site_description: A debugger for distributed systems
docs_dir: docs
use_directory_urls: false # so that pages can be opened as local files
hooks: [docs/site_hooks.py] # generates the navigation and the reference
exclude_docs: site_hooks.py

theme:
  name: material
  font: false # web fonts would be fetched from a third party
  features: [navigation.sections, navigation.top, navigation.footer, search.highlight, search.suggest, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: { icon: material/weather-night, name: Dark }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: { icon: material/weather-sunny, name: Light }

plugins:
  - search
  - offline
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: ["docs/site_hooks.py:Arguments"]
            show_source: false
            show_root_heading: true
            show_bases: false
            members_order: source
            separate_signature: true
            show_signature_annotations: true

extra_css: [assets/site.css]
markdown_extensions:
  - tables
  - pymdownx.superfences
  - pymdownx.highlight: { anchor_linenums: true }
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the same anchors as on GitHub

validation:
  omitted_files: ignore # site_hooks.py warns about pages that the index does not list
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
