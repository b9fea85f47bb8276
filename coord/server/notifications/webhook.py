"""One HTTP request to the webhook. Its URL is a secret, so no error has a library's own text.

Redirects and proxy variables are not followed: either would give the message, or the URL, to a
host that the file does not name.
"""

import asyncio
import os
import socket
import ssl
from typing import Final

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from coord.errors import Unavailable
from coord.system.thread_pool import in_background

TIMEOUT_S: Final = 10.0
"""For the whole request, up to the end of the response's headers. Its body is not read."""


class _Resolver(AbstractResolver):
    """Uses none of the event loop's few threads, which the lookups of other nodes' names need."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        found = await in_background(socket.getaddrinfo, host, port, family, socket.SOCK_STREAM)
        return [
            ResolveResult(
                hostname=host,
                host=str(address[0]),
                port=port,
                family=its_family,
                proto=protocol,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for its_family, _, protocol, _, address in found
        ]

    async def close(self) -> None:
        pass


async def post(url: str, text: str) -> None:
    """Posts {"text": text}. Raises Unavailable."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            status = await _request(url, text)
    except Exception as error:  # Whatever it is, its text may have the URL.
        raise Unavailable(_describe(error)) from None
    if not 200 <= status < 300:
        hint = ", a redirect, which is not followed" if 300 <= status < 400 else ""
        raise Unavailable(f"the receiver answered with status {status}{hint}")


async def _request(url: str, text: str) -> int:
    is_tls = url.lower().startswith("https:")
    context = await in_background(_tls_context) if is_tls else True
    connector = aiohttp.TCPConnector(resolver=_Resolver(), ssl=context, force_close=True)
    async with (
        aiohttp.ClientSession(
            connector=connector, cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
        ) as http,
        http.post(url, json={"text": text}, allow_redirects=False) as response,
    ):
        return response.status


def _tls_context() -> ssl.SSLContext:
    """Blocks while it reads the system's CAs. One that was added since the last call counts."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_default_certs()
    return context


def _describe(error: Exception) -> str:
    match error:
        case TimeoutError():
            return f"the receiver did not answer within {TIMEOUT_S:g} s"
        case aiohttp.ClientConnectorCertificateError():
            # After a comma comes the host's name.
            why = getattr(error.certificate_error, "verify_message", "invalid").partition(",")[0]
            return f"the receiver's certificate is not trusted ({why})"
        case aiohttp.ClientSSLError():
            return "the TLS handshake with the receiver failed"
        case aiohttp.ClientConnectorDNSError():
            return "the receiver's name cannot be resolved"
        case OSError(errno=int(number)) if number > 0:
            return f"the connection to the receiver failed ({os.strerror(number)})"
    return f"the request failed ({type(error).__name__})"
