# The manual as a static site; see `make site`.
site_name: Skep
theme:
  name: readthedocs
  highlightjs: false # which would be loaded from another site
  navigation_depth: 2
use_directory_urls: false
markdown_extensions:
  - toc: {permalink: true}
