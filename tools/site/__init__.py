"""Builds the manual as a searchable site with Sphinx. scripts/docs runs it.

The pages in docs/ are plain Markdown without any of Sphinx's syntax. Two extensions supply the
rest: `navigation` derives the menu from docs/index.md, and `repository_files` serves the files
outside docs/ that pages link to. conf.py has the settings.
"""
