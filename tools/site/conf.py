"""Sphinx's settings. The site needs no network, neither to be built nor to be read."""

project = html_title = "coord"
extensions = ["myst_parser", "tools.site.navigation", "tools.site.repository_files"]
source_suffix = {".md": "markdown"}

# Headings get the anchors that code hosts give them, so that one link works in both forms.
myst_heading_anchors = 4
# It would turn --flag into a dash.
smartquotes = False
highlight_language = "text"
# A block that Pygments cannot colour is still shown in full.
suppress_warnings = ["misc.highlighting_failure"]

html_theme = "furo"
html_copy_source = False
html_show_copyright = False
html_use_index = False
# Excerpts in search results need a web server, and the site also has to work from a directory.
html_show_search_summary = False
