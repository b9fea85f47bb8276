"""Shortens the imports, which take most of a node's start."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from coord.system.imports import without_collection

CA_FILE_VARIABLE = "SSL_CERT_FILE"


@contextmanager
def fast_imports() -> Iterator[None]:
    """Skips two things within the block: garbage collection, because modules stay alive, and
    loading the system's CA file. aiohttp parses that twice for its HTTP client, and a node uses
    only the server."""
    ca_file = os.environ.get(CA_FILE_VARIABLE)
    os.environ[CA_FILE_VARIABLE] = os.devnull
    try:
        with without_collection():
            yield
    finally:
        if ca_file is None:
            del os.environ[CA_FILE_VARIABLE]
        else:
            os.environ[CA_FILE_VARIABLE] = ca_file
