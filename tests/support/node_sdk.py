"""Installs programs that use the Node.js SDK, or the member of examples/javascript."""

import shutil
import subprocess

from tests.support.requirements import ROOT, require, unavailable
from tools.conformance.clients import install_javascript, install_node

SDK = ROOT / "sdk/node"


def require_node():
    require("npm")
    version = subprocess.check_output(["node", "--version"], text=True).strip()
    if int(version[1:].split(".")[0]) < 20:
        unavailable(f"needs Node.js 20 or newer, not {version}: scripts/setup installs it")


def install_sdk(folder):
    """Returns a project outside the checkout that has the package and its example."""
    require_node()
    project = install_node(folder)
    shutil.copy(SDK / "examples/service.mjs", project)
    return project


def install_released_example(folder):
    """Returns today's files of the example, with the service.js of 0.5.0 that imports them."""
    example = install_javascript(folder)
    shutil.copy(ROOT / "tests/support/released_javascript/service.js", example)
    return example


def install_newest_node(folder):
    """Returns the path of the program."""
    if not shutil.which("micromamba"):
        unavailable("needs micromamba, to install the newest Node.js from conda-forge")
    prefix = folder / "newest"
    options = ("--yes", "--quiet", "--override-channels", "--channel", "conda-forge")
    subprocess.run(["micromamba", "create", *options, "--prefix", prefix, "nodejs"], check=True)
    return str(prefix / "bin/node")
