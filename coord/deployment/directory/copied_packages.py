"""Python packages that are among a service's files, as `pip install --target` leaves them."""

import re
from base64 import urlsafe_b64encode
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from coord.deployment.model import File

_EXTENSION: Final = re.compile(r"(.+)\.cpython-3(\d+)\w*-([^.]+)\.so")


def is_from_package(path: Path, content: bytes) -> bool:
    """Whether an installed package lists the file with this content, as it does a key for its own
    tests. Everyone who has the package has that key."""
    digest = urlsafe_b64encode(sha256(content).digest()).decode().rstrip("=")
    for folder in path.parents:
        line = f"{path.relative_to(folder)},sha256={digest},".encode()
        with suppress(OSError):
            if any(line in record.read_bytes() for record in folder.glob("*.dist-info/RECORD")):
                return True
    return False


def unusable_modules(
    files: Iterable[File], python: str, machine: str
) -> Iterator[tuple[File, str]]:
    """The compiled modules of which no variant suits this version of Python, such as "3.13", and
    this result of `uname -m`. Each comes with what it was built for."""
    variants: dict[str, list[tuple[File, str, str]]] = defaultdict(list)
    for file in files:
        if found := _EXTENSION.fullmatch(file.path):
            variants[found[1]].append((file, f"3.{found[2]}", found[3]))
    # Python has names of its own for other processors.
    prefix = machine if machine in ("x86_64", "aarch64") else ""
    for built in variants.values():
        if not any(
            version == python and platform.startswith(prefix) and "linux-gnu" in platform
            for _, version, platform in built
        ):
            file, version, platform = built[0]
            yield file, f"Python {version} on {platform}"
