"""Builds Java programs with the SDK."""

import re
import secrets
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.support.requirements import require
from tools.conformance.java import JVM_OPTIONS, SDK, copy_jars, maven_environment


def java(*arguments):
    """The command for a JVM."""
    return [shutil.which("java"), *JVM_OPTIONS, *map(str, arguments)]


def maven(*arguments, cwd):
    command = ["mvn", "--batch-mode", "--quiet", *map(str, arguments)]
    subprocess.run(command, cwd=cwd, env=maven_environment(), check=True)


def build_jars(folder):
    """They include the programs of the SDK's `src/test`."""
    require("javac", "maven")
    return copy_jars(folder)


@contextmanager
def installed(jars):
    """Has the SDK in the local Maven repository, under the version that it yields."""
    version = f"0-test-{secrets.token_hex(4)}"
    pom, (jar,) = jars / "pom.xml", jars.glob("coord-*[0-9].jar")
    own = (SDK / "pom.xml").read_text()
    pom.write_text(re.sub("<version>.*?<", f"<version>{version}<", own, count=1))
    try:
        maven("install:install-file", f"-Dfile={jar}", f"-DpomFile={pom}", cwd=jars)
        yield version
    finally:
        repository = Path.home() / ".m2/repository"
        shutil.rmtree(repository / "invalid/coord/coord" / version, ignore_errors=True)


def build_example(jars, folder, source=SDK / "example"):
    """Builds a copy of the example in `folder`, and returns its jar."""
    shutil.copytree(source, folder, ignore=shutil.ignore_patterns("target"))
    with installed(jars) as version:
        maven("package", f"-Dcoord.version={version}", cwd=folder)
    return folder / "target/billing.jar"
