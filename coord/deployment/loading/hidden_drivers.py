"""Hides the agents' database drivers from a service that shares coord's installation.

A service's environment gets a copy of this module, and calls `hide_in` at each start of Python. So
it uses only the standard library. A driver anywhere else on the search path is found as usual.
"""

import sys
from importlib import machinery
from types import ModuleType

DRIVERS = ("psycopg", "psycopg_binary", "pymysql")
"""The modules of coord's extras `postgres` and `mariadb`."""


class _Finder(machinery.FileFinder):
    def find_spec(
        self, fullname: str, target: ModuleType | None = None
    ) -> machinery.ModuleSpec | None:
        return None if fullname in DRIVERS else super().find_spec(fullname, target)


def hide_in(*folders: str) -> None:
    """`folders` are entries of `sys.path`."""

    def finder_for(path: str) -> _Finder:
        if path not in folders:
            raise ImportError  # Python then asks the next hook.
        return _Finder(
            path,
            (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
            (machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES),
            (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
        )

    sys.path_hooks.insert(0, finder_for)
    for folder in folders:
        sys.path_importer_cache.pop(folder, None)
