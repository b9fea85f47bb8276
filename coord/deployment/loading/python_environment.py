"""A service's own Python environment, which each host builds from the service's requirements.txt.

Each version of the requirements has a folder of its own, and a drop-in puts that on the service's
PATH. So the running version stays intact, and putting the previous files back returns to it.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping
from hashlib import sha256
from importlib.resources import files as package_files
from typing import Final

from coord.config.load import read_text
from coord.deployment.layout import REQUIREMENTS_FILE, ServicePaths
from coord.deployment.model import File, PythonEnvironment

SCRIPT: Final = "python_environment.sh"
HIDING_MODULE: Final = "hidden_drivers.py"
DROP_IN: Final = "coord-python.conf"
SYSTEM_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_INCLUDE: Final = re.compile(r"(?m)^\s*(?:-[rc]|--requirement|--constraint)[\s=]*(\S+)")
_PACKAGE_NAME: Final = re.compile(
    r"(?m)^\s*(?:\S*/(?=\S+\.whl)(\w+)|(\w+)(?=-\S+\.whl)|(\w[\w.-]*))"
)
"""At the start of a requirement, or of a wheel's file name."""


def describe(
    paths: ServicePaths, files: Mapping[str, File], program: str, *, sdk: bool
) -> PythonEnvironment | None:
    """`files` are the service's own, by their path on the host. None without requirements.
    Raises ConfigError."""
    by_name = {path.removeprefix(f"{paths.etc}/"): file for path, file in files.items()}
    if REQUIREMENTS_FILE not in by_name:
        return None
    lists = dict(_requirement_files(REQUIREMENTS_FILE, by_name, paths.etc, set()))
    named = {one for name, text in lists.items() for one in _named_paths(name, text)}
    sources = {
        name: file.content
        for name, file in sorted(by_name.items())
        if name in lists or any(one in (name, ".") or name.startswith(f"{one}/") for one in named)
    }
    sums = "".join(f"{name} {sha256(content).hexdigest()}\n" for name, content in sources.items())
    sums += "own_drivers"  # Reuses the environments of 0.7.0 that hide the drivers, and no others.
    folder = f"{paths.environments}/{sha256(sums.encode()).hexdigest()[:16]}"
    # pip runs before the files are in their place, so it gets copies.
    for name in lists:
        sources[name] = sources[name].replace(
            f"{paths.etc}/".encode(), f"{folder}/source/".encode()
        )
    names = ("".join(found) for text in lists.values() for found in _PACKAGE_NAME.findall(text))
    return PythonEnvironment(
        folder,
        tuple(sources.items()),
        program="" if "/" in program else program,
        needs_sdk=sdk or "coord" in map(str.lower, names),
    )


def path_variable(environment: PythonEnvironment) -> str:
    return f"PATH={environment.folder}/bin:{SYSTEM_PATH}"


def drop_in(environment: PythonEnvironment, unit: str) -> File:
    lines = (
        "# The Python environment from the service's requirements.txt.",
        "[Service]",
        f"Environment={path_variable(environment)}",
        "Environment=COORD_OWN_PYTHON=1",
    )
    content = "".join(f"{line}\n" for line in lines).encode()
    return File(f"/etc/systemd/system/{unit}.d/{DROP_IN}", content, 0o644, "root", "restart")


def launcher(environment: PythonEnvironment, paths: ServicePaths) -> File:
    """Runs the environment's Python from a path that never changes. Unlike a link, a file is
    deployed and put back together with the drop-in."""
    lines = (
        "#!/bin/sh",
        f"# The Python of the deployed version of {paths.name}.",
        f"export {path_variable(environment)}",
        f'exec {environment.folder}/bin/python3 "$@"',
    )
    content = "".join(f"{line}\n" for line in lines).encode()
    return File(f"{paths.environments}/python", content, 0o755, "root")


def installer(
    environment: PythonEnvironment, user: str, wheels: Mapping[str, bytes]
) -> tuple[list[str], dict[str, bytes]]:
    """A command for root, and the files of the folder in which it has to run."""
    command = ["bash", SCRIPT, environment.folder, user, environment.program]
    command.append("sdk" * environment.needs_sdk)
    files = {f"source/{name}": content for name, content in environment.sources}
    for name in (SCRIPT, HIDING_MODULE):
        files[name] = (package_files("coord.deployment.loading") / name).read_bytes()
    return command, {**files, **wheels}


def _requirement_files(
    name: str, files: Mapping[str, File], etc: str, seen: set[str]
) -> Iterator[tuple[str, str]]:
    """This file and those that it includes, with their texts. Comments are left out, and paths in
    the service's folder `etc` are made relative."""
    if name in seen or name not in files or not (source := files[name].source):
        return
    seen.add(name)
    text = re.sub(r"(?m)(^|\s)#.*", "", read_text(source))
    text = text.replace(f"{etc}/", "./" + "../" * name.count("/"))
    yield name, text
    for included in _INCLUDE.findall(text):
        path = posixpath.normpath(posixpath.join(posixpath.dirname(name), included))
        yield from _requirement_files(path, files, etc, seen)


def _named_paths(name: str, text: str) -> Iterator[str]:
    """What may be a local wheel, project or folder of wheels. pip looks for some beside the file
    that names them, and for others in its working directory."""
    words = re.findall(r"(?m)^\s*(?:-\w[ \t]*|--[\w-]+[ \t=]+)(\S+)", text)  # Options' values.
    for word in re.findall(r"""[^\s=;'"]+""", re.sub(r"file:(//)?|\[.*?\]", " ", text)):
        if "/" in word or word.startswith(".") or word.endswith((".whl", ".tar.gz", ".zip")):
            words.append(word)
    for word in words:
        for folder in ("", posixpath.dirname(name)):
            yield posixpath.normpath(posixpath.join(folder, word))
