"""What `import coord` provides, to a program and to a type checker."""

import subprocess
import sys

import pytest

from tools.reference.public_api import MODULES

pytestmark = pytest.mark.slow


def test_every_public_module_is_an_attribute_before_it_is_imported():
    program = f"""
import os, sys, coord
for path in {MODULES[1:]!r}:
    if os.fork() == 0:  # Each is the first use of the package.
        found = coord
        for name in path.split(".")[1:]:
            assert name in dir(found), path
            found = getattr(found, name)
        os._exit(0)
    assert os.wait()[1] == 0, path
public = [name for name in dir(coord) if not name.startswith("_")]
assert set(public) == {{*coord.__all__, "client", "config", "daemon", "errors"}}, public
assert all(hasattr(coord, name) for name in public)
assert not hasattr(coord, "Membr") and not hasattr(coord.fencing, "sqlit")
"""
    subprocess.run([sys.executable, "-c", program], check=True)
