"""Keeps slow results between runs, outside the checkout."""

import hashlib
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any


def cached(key: str, compute: Callable[[], Any], *, refresh: bool = False) -> Any:
    """The result of `compute`, as JSON returns it."""
    home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    file = home / "coord/mutate" / hashlib.sha256(key.encode()).hexdigest()
    if refresh or not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(f".{os.getpid()}")
        partial.write_text(json.dumps(compute()))
        partial.replace(file)
    return json.loads(file.read_text())
