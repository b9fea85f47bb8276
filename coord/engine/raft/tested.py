"""Which PySyncObj this package was tested with. We replace private methods of it: any other text
needs a new review, and all tests of this package."""

from functools import cache
from hashlib import sha256
from importlib.metadata import version
from pathlib import Path

from coord.errors import BrokenInvariant

VERSION = "0.3.17"
DIGEST = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""sha256 of the library's syncobj.py."""


@cache
def _installed(file: str) -> tuple[str, str]:
    return version("pysyncobj"), sha256(Path(file).read_bytes()).hexdigest()


def check(file: str, replacing: type, replaced: type) -> None:
    """Raises BrokenInvariant unless the library, whose syncobj.py is `file`, is this one."""
    found, digest = _installed(file)
    names = [name for name in vars(replacing) if name.startswith("_SyncObj__")]
    missing = [name for name in names if not hasattr(replaced, name)]
    if found != VERSION or digest != DIGEST or missing:
        raise BrokenInvariant(
            f"coord needs PySyncObj {VERSION} exactly as released, and found another one: "
            f"pip install --force-reinstall pysyncobj=={VERSION}",
            found=found,
            digest=digest,
        )
