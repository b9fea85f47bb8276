"""Generates the pages of docs/reference/ that describe what the code declares.

Each page has one module, whose `render` yields the lines below the page's marker. The text above
the marker is written by hand. `public_api` defines and records the public Python API.
"""

from pathlib import Path

ROOT = Path(__file__).parents[2]


class Outdated(Exception):
    """The code and its description disagree. The message says what to update."""
