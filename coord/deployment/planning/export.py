"""Writes each host's files to a folder, for configuration management and for images."""

import json
from pathlib import Path

from coord.deployment.directory.edits import draft_of
from coord.deployment.loading.python_environment import installer
from coord.deployment.model import Host
from coord.deployment.package import Package, mode_of
from coord.deployment.remote.survey import VENV_PACKAGE
from coord.errors import ConfigError


def export(hosts: list[Host], package: Package, wheels: dict[str, bytes], folder: Path) -> None:
    """`folder` must be new or empty. Only its owner can read it, because it holds keys."""
    try:
        if folder.exists() and any(folder.iterdir()):
            raise ConfigError(f"{folder} is not empty; name a new folder")
        folder.parent.mkdir(parents=True, exist_ok=True)
        with draft_of(folder) as draft:
            _write(draft / ".gitignore", b"*\n", 0o644)
            for name, content in (package.files | wheels).items():
                _write(draft / "coord" / name, content, mode_of(content))
            for host in hosts:
                _write_host(host, wheels, draft / "hosts" / host.name)
    except OSError as error:
        raise ConfigError(f"cannot write {folder}: {error.strerror}") from None


def _write_host(host: Host, wheels: dict[str, bytes], folder: Path) -> None:
    files = {file.path: file for unit in host.units for file in unit.files}
    for path, file in files.items():
        _write(folder / "files" / path.lstrip("/"), file.content, file.mode)
    commands = []
    for unit in host.units:
        if unit.environment:
            command, needed = installer(unit.environment, unit.user, wheels)
            commands.append({"folder": f"requirements/{unit.instance}", "command": command})
            for name, content in needed.items():
                _write(folder / "requirements" / unit.instance / name, content, mode_of(content))
    manifest = {
        "name": host.name,
        "ssh": host.ssh,
        "packages": sorted({VENV_PACKAGE, *(name for u in host.units for name in u.packages)}),
        "users": sorted({unit.user for unit in host.units if unit.user}),
        "databases": sorted({unit.database for unit in host.units if unit.database}),
        "requirements": commands,
        "files": [
            {"path": path, "owner": "root", "group": file.group, "mode": f"{file.mode:04o}"}
            for path, file in files.items()
        ],
        "units": [unit.name for unit in host.units],
    }
    _write(folder / "host.json", f"{json.dumps(manifest, indent=2)}\n".encode(), 0o644)


def _write(path: Path, content: bytes, mode: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    path.chmod(mode)
