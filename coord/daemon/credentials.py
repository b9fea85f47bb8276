"""A node's TLS certificates and access rules, reloaded while it runs.

Certificate files are checked every 30 s, so a renewal tool need not notify coord. A thread reads
and checks them. The [[access]] entries are reloaded only on SIGHUP, so that a half-edited file
never takes effect. Invalid files are logged and ignored; the previous ones stay in use.
"""

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import grpc

from coord.config.schema import Config
from coord.config.tls import TlsIdentity, load_identity
from coord.engine.transport.peers import PeerLinks
from coord.errors import CoordError
from coord.server.rpc.auth import Authorizer
from coord.server.rpc.transport import server_credentials
from coord.server.serve import ApiServer
from coord.store.v1 import peer_pb2
from coord.system import SystemClock
from coord.system.events import wait_at_most
from coord.tls.expiry import short_lived_ends
from coord.web.app import NodeHttpServer
from coord.wire.certificates import node_warnings

if TYPE_CHECKING:
    from coord.config.chains import RemovedAuthorities

log = logging.getLogger("coord.daemon")

CHECK_INTERVAL_S: Final = 30.0
WARNING_INTERVAL_MS: Final = 24 * 3600 * 1000
PROBLEM_CHARS_MAX: Final = 600

PeerContexts = tuple[ssl.SSLContext, ssl.SSLContext]


@dataclass(frozen=True, slots=True)
class LoadedTls:
    """What the ports need from one version of the files. The contexts are always new, so no TLS
    session from before a reload can be resumed."""

    identity: TlsIdentity
    peer_contexts: PeerContexts
    http_context: ssl.SSLContext
    removed: "RemovedAuthorities | None" = None

    @property
    def removes_a_ca(self) -> bool:
        return self.removed is not None and self.removed.grew


class NodeCredentials:
    def __init__(
        self,
        config: Config,
        name: str,
        authorizer: Authorizer,
        load_config: Callable[[], Config] | None,
    ) -> None:
        """`load_config` rereads the configuration. Raises ConfigError for invalid certificates."""
        self._config = config
        self._name = name
        self._authorizer = authorizer
        self._load_config = load_config
        self._clock = SystemClock()
        self._check_now = asyncio.Event()
        self._problem = ""
        """Why the files on disk are not in use."""
        self._server: ApiServer | None = None
        self._checked_access = config.security.access
        """The rules that the open streams have been compared with."""
        self._warned_ms: int | None = None
        self._tls = self._load(None)
        self._subscribers: list[Callable[[LoadedTls], Awaitable[None]]] = []
        if self._tls is not None:
            authorizer.node_wildcard = self._tls.identity.node_wildcard

    @property
    def http_context(self) -> ssl.SSLContext | None:
        return self._tls.http_context if self._tls else None

    def peer_contexts(self) -> PeerContexts | None:
        return self._tls.peer_contexts if self._tls else None

    def api_credentials(self) -> grpc.ServerCredentials | None:
        """For the gRPC port. New connections use the certificate and CA that were loaded last."""
        if (first := self._tls) is None:
            return None
        return server_credentials(
            lambda: (self._tls or first).identity,
            require_client_cert=self._config.security.require_client_cert,
        )

    def subscribe(self, apply: Callable[[LoadedTls], Awaitable[None]]) -> None:
        """`apply` is called after each change of the certificates."""
        self._subscribers.append(apply)

    def update_peer_port(self, links: PeerLinks) -> None:
        """Applies all later changes to the links between nodes."""

        async def apply(tls: LoadedTls) -> None:
            links.node_wildcard = tls.identity.node_wildcard
            links.reload_tls(tls.peer_contexts, reconnect=tls.removes_a_ca)

        links.node_wildcard = self._authorizer.node_wildcard
        self.subscribe(apply)

    def update_client_ports(self, server: ApiServer, http: NodeHttpServer) -> None:
        """Applies all later changes to the HTTP port and to open gRPC streams."""
        verifies_browsers = self._config.security.pages.asks_for_certificate

        async def apply(tls: LoadedTls) -> None:
            http.reload_tls(tls.http_context, reconnect=tls.removes_a_ca and verifies_browsers)
            if tls.removes_a_ca:
                await server.interceptor.end_untrusted_streams()

        self.subscribe(apply)
        self._server = server

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        report.certificate_problem = self._problem[:PROBLEM_CHARS_MAX]
        report.certificates_expire_s.update(self._expires_s())
        if self._tls is not None:
            report.short_lived_ends_s.extend(short_lived_ends(self._tls.identity.cert))
            self._authorizer.certificates.add_to_report(report, self._tls.identity.whole_ca)

    async def reload(self) -> None:
        """Reloads the access rules and the certificate paths, and has `watch` check the files."""
        try:
            if self._load_config is None:
                return
            config = await asyncio.to_thread(self._load_config)
        except CoordError as error:
            log.error("could not reload the configuration", extra={"why": error.message})
            return
        finally:
            self._check_now.set()  # Not earlier, or `watch` would check the old paths.
        new = config.security
        files = replace(
            self._config.security, ca=new.ca, cert=new.cert, key=new.key, access=new.access
        )
        self._config = replace(self._config, security=files)
        self._authorizer.set_access(new.access)
        log.info("access rules reloaded", extra={"entries": len(new.access)})

    async def reload_certificates(self) -> None:
        """Switches to the certificate files if they have changed and are valid."""
        try:
            loaded = await asyncio.to_thread(self._load, self._tls)
        except Exception as error:  # No content of a file may end the checks.
            self._problem = error.message if isinstance(error, CoordError) else repr(error)
            log.error(
                "the certificates cannot be used; keeping the previous ones",
                extra={"why": self._problem},
            )
            return
        self._problem = ""
        if loaded is None or loaded is self._tls:
            return
        self._tls = loaded
        self._authorizer.node_wildcard = loaded.identity.node_wildcard
        self._authorizer.has_removed_ca = loaded.removed.issued if loaded.removed else None
        if loaded.removes_a_ca:
            self._authorizer.end_certificate_sign_ins()
        for apply in self._subscribers:
            await apply(loaded)
        log.info("certificates reloaded", extra={"file": loaded.identity.cert_file})

    async def watch(self) -> None:
        """Checks the certificate files until cancelled. Returns at once without TLS."""
        while self._tls is not None:
            self._warn_if_expiring(self._tls.identity)
            await wait_at_most(self._check_now, CHECK_INTERVAL_S)
            self._check_now.clear()
            await self.reload_certificates()
            if self._server and self._checked_access != (access := self._config.security.access):
                self._checked_access = access
                await self._server.interceptor.end_untrusted_streams()

    def _load(self, current: LoadedTls | None) -> LoadedTls | None:
        """Blocks. Returns `current` if nothing has changed."""
        config = self._config
        identity = load_identity(config, self._name, current.identity if current else None)
        if identity is None or (current and identity is current.identity):
            return current
        from coord.config.chains import RemovedAuthorities

        return LoadedTls(
            identity,
            identity.peer_contexts(),
            identity.http_context(request_cert=config.security.pages.asks_for_certificate),
            RemovedAuthorities(current.identity.whole_ca, identity.whole_ca, current.removed)
            if current
            else None,
        )

    def _expires_s(self) -> dict[str, int]:
        expires = self._tls.identity.expires if self._tls else {}
        return {kind: int(time.timestamp()) for kind, time in expires.items()}

    def _warn_if_expiring(self, identity: TlsIdentity) -> None:
        now_ms, expires_s = self._clock.wall_ms(), self._expires_s()
        if self._warned_ms is not None and now_ms - self._warned_ms < WARNING_INTERVAL_MS:
            return
        days = (min(expires_s.values()) - now_ms // 1000) // 86_400
        short_lived = short_lived_ends(identity.cert)
        for warning in node_warnings({self._name: expires_s}, now_ms / 1000, short_lived):
            self._warned_ms = now_ms
            log.warning(
                "a certificate expires soon",
                extra={"file": identity.cert_file, "days": days, "why": warning.message},
            )
