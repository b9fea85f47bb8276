"""The manual that is installed with coord, for `coordctl help` and the nodes' HTTP ports.

The wheel has a copy of docs/ in this package. A checkout uses docs/ itself.
"""

from pathlib import Path

PACKAGED_PREFIX = "coord/manual/docs/"
"""Where pyproject.toml puts docs/ in the wheel."""


def manual_folder() -> Path:
    root = Path(__file__).parents[2]
    packaged = root / PACKAGED_PREFIX
    return packaged if packaged.is_dir() else root / "docs"
