"""The running coord as a wheel, so that hosts get the same code from any kind of installation."""

import io
import zipfile
from base64 import urlsafe_b64encode
from dataclasses import dataclass, field
from hashlib import sha256
from importlib.metadata import distribution
from pathlib import Path

from coord.manual import PACKAGED_PREFIX, manual_folder

PACKAGE = Path(__file__).parent.parent
SETUP_FILES = ("setup-debian", "virtual-ip", "systemd")
"""The parts of deploy/ that pyproject.toml puts into the wheel."""
SETUP_PREFIX = "coord/deployment/files/"
WHEEL_TAGS = "Wheel-Version: 1.0\nGenerator: coordctl\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def deploy_files() -> Path:
    """The folder with setup-debian and the systemd units: the wheel's, or else the checkout's."""
    packaged = PACKAGE.parent / SETUP_PREFIX
    return packaged if packaged.is_dir() else PACKAGE.parent / "deploy"


@dataclass(frozen=True, slots=True)
class Package:
    version: str
    digest: str
    """Of the code, which can differ between two builds of one version."""
    wheel_name: str
    files: dict[str, bytes] = field(repr=False)
    """The wheel, and setup-debian with its files below `deploy/`."""


def build_package() -> Package:
    installed = distribution("coord")
    setup = _read(deploy_files(), *SETUP_FILES)
    entries = _read(PACKAGE.parent, PACKAGE.name)
    entries |= {SETUP_PREFIX + name: content for name, content in setup.items()}
    entries |= {PACKAGED_PREFIX + name: page for name, page in _read(manual_folder(), ".").items()}
    digest = sha256(_record(entries).encode()).hexdigest()[:16]

    info = f"coord-{installed.version}.dist-info"
    entries[f"{info}/WHEEL"] = WHEEL_TAGS.encode()
    for name in ("METADATA", "entry_points.txt"):
        entries[f"{info}/{name}"] = (installed.read_text(name) or "").encode()
    entries[f"{info}/RECORD"] = f"{_record(entries)}{info}/RECORD,,\n".encode()
    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in entries.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100000 | mode_of(content)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, compresslevel=1)

    wheel_name = f"coord-{installed.version}-py3-none-any.whl"
    files = {f"deploy/{name}": content for name, content in setup.items()}
    return Package(installed.version, digest, wheel_name, {wheel_name: wheel.getvalue(), **files})


def mode_of(content: bytes) -> int:
    return 0o755 if content.startswith(b"#!") else 0o644


def _read(root: Path, *names: str) -> dict[str, bytes]:
    paths = (path for name in names for path in (root / name, *(root / name).rglob("*")))
    relative = (path.relative_to(root) for path in paths if path.is_file())
    return {
        path.as_posix(): (root / path).read_bytes()
        for path in relative
        if not any(part == "__pycache__" or part.startswith(".") for part in path.parts)
    }


def _record(entries: dict[str, bytes]) -> str:
    """The lines of a wheel's RECORD file."""
    return "".join(
        f"{name},sha256={urlsafe_b64encode(sha256(content).digest()).decode().rstrip('=')},"
        f"{len(content)}\n"
        for name, content in sorted(entries.items())
    )
