"""The content of a MariaDB relay log's files."""

import struct
import zlib


def event(kind, body):
    content = struct.pack("<IBIIIH", 7, kind, 1, 19 + len(body) + 4, 0, 0) + body
    return content + struct.pack("<I", zlib.crc32(content))


def transaction(number, domain=0):
    begin = event(162, struct.pack("<QIB", number, domain, 0))
    return begin + event(23, b"row " * 100) + event(16, b"x" * 8)


NEW = b"\xfebin" + event(15, b"f" * 228 + b"\1")
"""A file as the server creates it. Its events have checksums."""
