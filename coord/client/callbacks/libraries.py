"""Tells the application from its libraries, which may start something on first use and keep it.

A release does not wait for that, so code is a library only on evidence. The first rule that
applies decides. The application's *locations* are those of the work's package and the main script,
and the current directory. A *project* has a pyproject.toml or setup.py.

1. Everything below a package `_vendor` or `vendored` is a library. A package directly below
   `vendor` or `third_party` is one if its `__version__` differs from the application's.
2. A top-level package that sets `__coord_library__` is what that says.
3. The standard library is a library. The main script is the application's, and so is the package
   or installed distribution that defines the work.
4. Other installed code is a library: it is in site-packages or dist-packages, or has a .dist-info.
5. Code is the application's if the directory from which it is imported (or the parent of that
   `src`) contains one of the locations.
6. So is a project whose Git repository or uv workspace contains one, unless it is in a directory
   such as `vendor`, `third_party` or `deps`.
7. Any other project, such a directory, a zip file, or a package with its own `__version__` is a
   library.
8. Everything else is the application's.
"""

import re
import sys
from functools import lru_cache
from inspect import getattr_static
from os.path import exists, isfile, realpath
from pathlib import Path

from coord.client.callbacks.origins import unwrap

RUNTIME = sys.stdlib_module_names | {"coord"}
VENDORED = r"(_?vendor(?:ed)?|third[_-]?party)"


def package_of(function: object) -> str:
    return top_level_package(str(getattr(unwrap(function), "__module__", None)))


def top_level_package(module: str) -> str:
    if module == "__main__":  # As in `python -m package`.
        module = getattr(sys.modules.get(module), "__package__", None) or module
    return module.partition(".")[0]


def is_usual_library(module: str, file: str) -> bool:
    return top_level_package(module) in RUNTIME or bool(re.search("(site|dist)-packages", file))


@lru_cache(4096)
def is_library(module: str, file: str, application: str) -> bool:
    """`application` is the top-level package of the work."""
    package = top_level_package(module)
    copy = re.match(rf"(?:.*\.)?{VENDORED}\.\w+", module)  # A shop has vendors too.
    if copy and (copy[1].endswith(("_vendor", "ed")) or _has_own_version(copy[0], application)):
        return True
    if (declared := _variable(package, "__coord_library__")) is not None:
        return bool(declared)
    if package in RUNTIME or package in (application, "__main__"):
        return package in RUNTIME
    root = _root(package, file)
    if root == _root(application) and package in _installed_with(application, root):
        return False
    if is_usual_library(module, file) or _installed_with(package, root):
        return True
    return _is_library_source(package, root, application)


def _is_library_source(package: str, root: Path, application: str) -> bool:
    """For code without an installer's record: a checkout, a copy or a zip file."""
    project = home = root.parent if root.name == "src" else root
    is_project = any(isfile(project / name) for name in ("pyproject.toml", "setup.py"))
    is_copy = re.fullmatch(f"{VENDORED}|deps", (project.parent if is_project else root).name)
    if is_project and not is_copy:  # One repository or workspace may have several projects.
        marks = (one / name for name in (".git", "uv.lock") for one in (project, *project.parents))
        home = next((mark.parent for mark in marks if exists(mark)), project)
    if any(_root(own).is_relative_to(home) for own in (application, "__main__", "")):
        return False
    is_zipped = any(map(isfile, [root, *root.parents]))
    return bool(is_project or is_copy or is_zipped) or _has_own_version(package, application)


def _has_own_version(module: str, application: str) -> bool:
    return _variable(module, "__version__") not in (None, _variable(application, "__version__"))


def _variable(module: str, name: str) -> object:
    return getattr_static(sys.modules.get(module), name, None)  # Its `__getattr__` may raise.


def _root(package: str, file: str = "") -> Path:
    """The directory from which the package was imported, or else the current one."""
    module = sys.modules.get(package)
    paths = [*getattr(module, "__path__", ()), getattr(module, "__file__", None) or file]
    try:
        return Path(realpath(Path(paths[0]).parent))
    except OSError:  # The current directory has been deleted.
        return Path()


@lru_cache(1024)
def _installed_with(package: str, root: Path) -> set[str]:
    """The top-level names of the distribution that has installed the package there, if any."""
    from importlib.metadata import distributions  # It is slow to import, and seldom needed.

    for one in (*distributions(name=package, path=[str(root)]), *distributions(path=[str(root)])):
        if package in (names := set(re.findall(r"(?m)^(\w+)[/.]", one.read_text("RECORD") or ""))):
            return names
    return set()
