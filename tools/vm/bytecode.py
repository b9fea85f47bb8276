"""Adds bytecode to wheels. Compiling it in an emulated guest would take most of an installation.

Run it with the guests' version of Python: python3 bytecode.py WHEEL...
"""

import importlib.util
import py_compile
import sys
import tempfile
import zipfile
from pathlib import Path

PIP_CONFIGURATION = "[install]\ncompile = no\n"
"""For the guests. It tells pip to keep this bytecode."""


def add_bytecode(wheel: str) -> None:
    with zipfile.ZipFile(wheel, "a") as archive, tempfile.TemporaryDirectory() as directory:
        for name in [name for name in archive.namelist() if name.endswith(".py")]:
            compiled = Path(directory, "module.pyc")
            py_compile.compile(
                archive.extract(name, directory),
                str(compiled),
                doraise=True,
                # pip does not preserve the sources' timestamps.
                invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH,
            )
            archive.write(compiled, importlib.util.cache_from_source(name))


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        add_bytecode(argument)
