"""Explains gRPC's connection errors: was it TLS, DNS or a proxy?"""

import os
import re

PROXY_VARIABLE = "grpc_proxy"
IGNORED_PROXY_VARIABLES = ("https_proxy", "http_proxy")
"""gRPC would obey these too, but they are usually set for package downloads."""

DNS_FAILURE = re.compile(
    r"dns resolution failed|errors resolving|domain name not found|name or service not known"
    r"|address lookup failed",
    re.IGNORECASE,
)
_CAUSES = (
    (
        r"wrong_version_number",
        "TLS handshake failed: the node does not use TLS, so remove the TLS settings",
    ),
    (
        r"not in peer certificate|hostname verification",
        "TLS handshake failed: the node's certificate is not issued for this host name or address",
    ),
    (
        r"certificate.verify.failed",
        "TLS handshake failed: the node's certificate has expired or is not signed by the "
        "configured CA",
    ),
    (
        r"alert.(certificate|bad.certificate|unknown.ca)",
        "TLS handshake failed: the node rejected the client certificate",
    ),
    (r"ssl_error|tsi_|(ssl|tls) handshake", "TLS handshake failed"),
    (
        r"failed to create secur|empty address list",
        "TLS cannot be set up: check that the CA, certificate and key are matching PEM files",
    ),
    (
        r"failed to connect.*(socket closed|connection reset|broken pipe|end of tcp stream)",
        "the node closed the connection: if the nodes use TLS, pass tls=coord.Tls(ca=..., "
        "cert=..., key=...), with a certificate that is signed by their CA and has not expired",
    ),
)


def proxy_option() -> tuple[str, int]:
    """The channel option that allows a proxy only if `grpc_proxy` names one."""
    return ("grpc.enable_http_proxy", int(bool(os.environ.get(PROXY_VARIABLE))))


def proxy_note() -> str:
    """What the reader of a connection error must know about proxies; usually nothing."""
    if proxy := os.environ.get(PROXY_VARIABLE):
        address = proxy.rpartition("@")[2]  # Without the password.
        return f"{PROXY_VARIABLE} sends connections through the proxy {address}"
    for name in IGNORED_PROXY_VARIABLES:
        if os.environ.get(name):
            return f"{name} is ignored; set {PROXY_VARIABLE} if the nodes need a proxy"
    return ""


def connection_cause(details: str) -> str:
    """The TLS or DNS problem that gRPC's error details indicate, or an empty string."""
    if DNS_FAILURE.search(details):
        return "DNS lookup failed: check the host name"
    return next((cause for pattern, cause in _CAUSES if re.search(pattern, details, re.I)), "")
