"""Prepares the releases that the steps install: their `deploy/`, `wheels/` and `coordctl`."""

import hashlib
import os
import shutil
import sys
from pathlib import Path

from tools.vm import bytecode, host, manual
from tools.vm.layout import PREVIOUS_RELEASE, ROOT
from tools.vm.requirements import SYSTEM_PYTHON

SOURCES = ("coord", "deploy", "docs", "pyproject.toml", "README.md", "LICENSE")
EXTRAS = "postgres,mariadb"


def prepare_checkout(directory: Path, cache: Path) -> None:
    """The working tree, with its uncommitted changes."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    host.run("cp", "--archive", *SOURCES, directory, cwd=ROOT)
    _build(directory, cache)


def prepare_previous_release(directory: Path, cache: Path) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    archive = directory / "source.tar"
    host.run("git", "archive", "--output", archive, PREVIOUS_RELEASE, *SOURCES, cwd=ROOT)
    host.run("tar", "-xf", archive, cwd=directory)
    _build(directory, cache)


def add_service_wheels(release: Path) -> None:
    """Adds the requirements of the guides' Python services, with the manual's commands."""
    write = manual.section("how-to/python-service.md", "## Write the service").block()
    collect = manual.section("how-to/deploy.md", "## Hosts without").block("--requirement")
    django = manual.section("how-to/django.md", "## Prepare")
    listed = django.block(language="text") + django.inline("django-environ")
    (release / "requirements.txt").write_text(listed)
    _run_pip_commands(write + collect + collect.replace("services/visits/", ""), release)


def _run_pip_commands(script: str, directory: Path) -> None:
    host.run(
        *("bash", "-ec", script),
        cwd=directory,
        variables={
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            # The guests have Debian's Python, whichever version runs this test.
            "PIP_PYTHON": SYSTEM_PYTHON,
        },
    )


def _build(source: Path, cache: Path) -> None:
    """Makes wheels with the manual's command, and installs them in `venv/`.

    The dependencies are cached for each pyproject.toml.
    """
    recipe = (source / "pyproject.toml").read_bytes() + EXTRAS.encode()
    digest = hashlib.sha256(recipe).hexdigest()[:12]
    cached = cache / f"compiled-{digest}"
    guide = manual.section("how-to/install-manually.md", "## Install without")
    command = guide.block("pip wheel").strip().removesuffix(".") + f"'.[{EXTRAS}]'"
    wheels = source / "wheels"
    _run_pip_commands(f"{command} --no-deps" if cached.exists() else command, source)
    [package] = wheels.glob("coord-*")
    # A node checks the source of PySyncObj when it starts.
    dependencies = set(wheels.iterdir()) - {package, *wheels.glob("pysyncobj-*")}
    host.run(SYSTEM_PYTHON, "-I", bytecode.__file__, *dependencies)
    if cached.exists():
        shutil.copytree(cached, wheels, dirs_exist_ok=True)
    else:
        partial = cache / "compiled-partial"
        shutil.rmtree(partial, ignore_errors=True)
        shutil.copytree(wheels, partial, ignore=shutil.ignore_patterns("coord-*"))
        partial.rename(cached)
    host.run(SYSTEM_PYTHON, "-m", "venv", "--without-pip", source / "venv")
    pip = (sys.executable, "-m", "pip", "--python", source / "venv/bin/python")
    host.run(*pip, "install", "--no-index", "-f", wheels, package)
