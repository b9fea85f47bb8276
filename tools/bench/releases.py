"""The checkout and an earlier release of coord, which take turns in one run."""

import os
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

from coord.errors import ConfigError
from tools.bench.programs import ROOT


class Release(NamedTuple):
    name: str
    """Its version, and its commit if the checkout has the same version."""
    variables: Mapping[str, str]
    """The environment in which Python imports its `coord`, and the checkout's `tools`."""

    @contextmanager
    def selected(self) -> Iterator[None]:
        """The processes that start meanwhile run this release: nodes, members, agents, routers
        and `coordctl`. The benchmark itself goes on with the checkout."""
        with patch.dict(os.environ, self.variables):
            yield


@contextmanager
def unpack_releases(commit: str) -> Iterator[list[Release]]:
    """Yield the release with that commit, unless it is "", and then the checkout."""
    checkout = Release(_read_version(ROOT), {})
    if not commit:
        yield [checkout]
        return
    export = ("git", "-C", str(ROOT), "archive", "--end-of-options", commit)
    archive = subprocess.run((*export, "coord", "pyproject.toml"), capture_output=True)
    if archive.returncode:
        raise ConfigError(
            f"cannot read the release {commit} ({archive.stderr.decode().strip()}): "
            "--release takes a commit of this repository, which a shallow clone may lack"
        )
    with TemporaryDirectory(prefix="coord-release-") as folder:
        os.chmod(folder, 0o755)  # Whole hosts run their programs as other users.
        subprocess.run(("tar", "-xC", folder), input=archive.stdout, check=True)
        subprocess.run((sys.executable, "-m", "compileall", "-q", folder), check=True)
        version = _read_version(Path(folder))
        name = f"{version} at {commit}" if version == checkout.name else version
        # Without PYTHONSAFEPATH, the working directory comes first, and that is the checkout.
        variables = {"PYTHONPATH": f"{folder}{os.pathsep}{ROOT}", "PYTHONSAFEPATH": "1"}
        yield [Release(name, variables), checkout]


def _read_version(root: Path) -> str:
    return str(tomllib.loads((root / "pyproject.toml").read_text())["project"]["version"])
