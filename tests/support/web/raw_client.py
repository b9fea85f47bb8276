"""Sends bytes that an HTTP client library would refuse to send."""

import asyncio
from contextlib import asynccontextmanager, suppress

TIMEOUT_S = 20


def request(line, *headers, body=b""):
    if not any(header.startswith(b"Host:") for header in headers):
        headers = (b"Host: localhost", *headers)
    if body and not any(header.startswith(b"Transfer-Encoding:") for header in headers):
        headers = (*headers, b"Content-Length: %d" % len(body))
    return b"\r\n".join([line + b" HTTP/1.1", *headers, b"Connection: close", b"", body])


MALFORMED_HTTP = {
    "not http": b"\x16\x03\x01\x02\x00\r\n\r\n",
    "bad version": b"GET / HTTP/9.9.9\r\n\r\n",
    "bad header": request(b"GET /", b"no colon"),
    "long header": request(b"GET /", b"X: " + b"x" * 10_000),
    "many headers": request(b"GET /", *[b"X: x"] * 500),
    "bad length": request(b"GET /", b"Content-Length: -1"),
    "bad ipv6 in url": request(b"GET http://[/"),
    "bad port in url": request(b"GET http://localhost:99999999/"),
    "bad punycode in url": request(b"GET http://xn--a/"),
    "bad connect": request(b"CONNECT localhost:x"),
    "bad expect": request(b"GET /", b"Expect: \xff"),
}


@asynccontextmanager
async def connect(port, count=1, **options):
    streams = []
    try:
        for _ in range(count):
            streams.append(await asyncio.open_connection("127.0.0.1", port, **options))
        yield streams
    finally:
        for _, writer in streams:
            writer.transport.abort()


async def read_to_end(reader):
    received = b""
    async with asyncio.timeout(TIMEOUT_S):
        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                received += data
    return received


async def exchange(port, data):
    """Returns the response's status, or None if the server closed the connection without one."""
    async with connect(port) as [(reader, writer)]:
        writer.write(data)
        response = await read_to_end(reader)
    return int(response.split()[1]) if response else None
