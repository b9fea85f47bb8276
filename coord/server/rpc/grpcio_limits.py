"""The limits of the gRPC port that old versions of grpcio do not enforce.

coord accepts those versions so that its SDK can be installed beside other packages. A node works
with them, but a client can overload it more easily. See docs/reference/limits.md.
"""

import logging
import re
from typing import Final

import grpc

log = logging.getLogger("coord.server")

BOUNDED_QUEUES: Final = "the number of calls that wait to be accepted is bounded"
OWN_QUEUES: Final = "members' calls have their own queues"
EARLY_SIZE_CHECK: Final = "an oversized message is refused before it is buffered"
BOUNDED_DECOMPRESSION: Final = "decompression stops at the size limit"

FIRST_VERSION: Final = {
    BOUNDED_QUEUES: (1, 82),
    OWN_QUEUES: (1, 84),
    EARLY_SIZE_CHECK: (1, 84),
    BOUNDED_DECOMPRESSION: (1, 84),
}


def missing_limits(version: str = grpc.__version__) -> list[str]:
    installed = tuple(int(number) for number in re.findall(r"\d+", version))
    return [limit for limit, first in FIRST_VERSION.items() if installed < first]


def warn_about_missing_limits(version: str = grpc.__version__) -> None:
    if missing := missing_limits(version):
        wanted = ".".join(map(str, max(FIRST_VERSION.values())))
        log.warning(
            f"with this grpcio, one client can overload the node; run: "
            f"pip install 'grpcio>={wanted}'",
            extra={"grpcio": version, "not_enforced": "; ".join(missing)},
        )
