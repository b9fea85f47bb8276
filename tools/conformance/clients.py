"""Turns an argument into a command, and builds the executables of coord's own clients."""

import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from tools.conformance.errors import BadExecutable
from tools.conformance.java import build_java

ROOT = Path(__file__).resolve().parents[2]
FEATURES = ("exit-by-deadline", "locks", "node-list")
"""What an executable can name in its line `supports`. The first is required of every client."""
NPM_OPTIONS = ("--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts")
NPM_OUTPUT = shutil.ignore_patterns("node_modules", "dist", "generated", "*.tgz")


@dataclass(eq=False)
class Client:
    name: str
    command: list[str]
    request_ids: set[str] = field(default_factory=set)
    """Those that its ended processes have used."""
    features: set[str] = field(default_factory=set)
    """Those that its first process has named."""


def prepare(argument: str, folder: Path) -> Client:
    """Writes only to `folder`, to sdk/java/target, and to the caches of npm, Maven and Go."""
    match argument:
        case "python":
            command = [sys.executable, "-P", str(Path(__file__).with_name("python_member.py"))]
        case "javascript":
            command = ["node", str(install_javascript(folder) / "conformance.js")]
        case "node":
            command = ["node", str(install_node(folder) / "conformance.mjs")]
        case "java":
            command = build_java(folder)
        case "go":
            command = [build_go(ROOT / "sdk/go", folder)]
        case _:
            try:
                command = shlex.split(argument) or [""]
            except ValueError as error:
                raise BadExecutable(f"{argument!r} is not a command: {error}") from None
    return Client(argument, [_find(command[0]), *command[1:]])


def build_go(sdk: Path, folder: Path) -> str:
    """Returns the path of the executable."""
    executable = str(folder / "go-member")
    go = shutil.which(ROOT / ".venv/go/bin/go") or "go"
    flags = ("-buildvcs=false", "-ldflags=-s", "-o", executable)
    _build(sdk, str(go), "build", *flags, "./internal/conformance")
    return executable


def install_javascript(folder: Path) -> Path:
    """Returns a copy of the JavaScript example, with its packages installed."""
    example = folder / "examples/javascript"
    shutil.copytree(ROOT / "examples/javascript", example, ignore=NPM_OUTPUT)
    (folder / "proto").symlink_to(ROOT / "proto")
    _build(example, "npm", "install", *NPM_OPTIONS)
    return example


def install_node(folder: Path) -> Path:
    """Returns a project that has the Node.js SDK from `npm pack`, and the SDK's executable."""
    checkout, project = folder / "node-checkout", folder / "node-project"
    sdk = shutil.copytree(ROOT / "sdk/node", checkout / "sdk/node", ignore=NPM_OUTPUT)
    (checkout / "proto").symlink_to(ROOT / "proto")
    project.mkdir()
    (project / "package.json").write_text('{"private": true}')
    _build(sdk, "npm", "ci", "--include=dev", *NPM_OPTIONS)
    _build(sdk, "npm", "pack", "--ignore-scripts=false", "--pack-destination", str(project))
    _build(project, "npm", "install", *NPM_OPTIONS, *map(str, project.glob("*.tgz")))
    shutil.copy(sdk / "test/conformance.mjs", project)
    shutil.rmtree(checkout)
    return project


def _find(program: str) -> str:
    if not (path := shutil.which(program)):
        raise BadExecutable(
            f"{program!r} is not an executable file: install it, or give its path, such as "
            "./member, and check its permissions"
        )
    return path


def _build(folder: Path, program: str, *arguments: str) -> None:
    done = subprocess.run([_find(program), *arguments], cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise BadExecutable(f"{program} {arguments[0]} failed in {folder}:\n{done.stderr}")
