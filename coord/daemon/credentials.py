"""A node's TLS certificates and access rules, reloaded while it runs.

Certificate files are checked every 30 s, so a renewal tool need not notify coord. The [[access]]
entries are reloaded only on SIGHUP, so that a half-edited file never takes effect. Invalid files
are logged and ignored; the previous ones stay in use.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import grpc

from coord.config.schema import Config, WebAuth
from coord.config.tls import Identity, load_identity
from coord.errors import CoordError
from coord.server.rpc.auth import Authorizer
from coord.server.rpc.transport import server_credentials

log = logging.getLogger("coord.daemon")

CHECK_INTERVAL_S: Final = 30.0
WARNING_DAYS: Final = 21
"""A certificate that expires within this many days is logged once a day."""
CHECKS_PER_DAY: Final = int(24 * 3600 / CHECK_INTERVAL_S)

PeerContexts = tuple[ssl.SSLContext, ssl.SSLContext]


class Credentials:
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
        self._identity = load_identity(config, name)
        request_cert = config.security.pages is WebAuth.CERTIFICATE
        self.http_context = (
            self._identity.http_context(request_cert=request_cert) if self._identity else None
        )
        """For the HTTP port. A new certificate is loaded into the same object."""
        self.on_peer_contexts: Callable[[PeerContexts], None] = lambda contexts: None

    def peer_contexts(self) -> PeerContexts | None:
        return self._identity.peer_contexts() if self._identity else None

    def api_credentials(self) -> grpc.ServerCredentials | None:
        """For the gRPC port. New connections use the certificate and CA that were loaded last."""
        if (first := self._identity) is None:
            return None
        required = self._config.security.require_client_cert
        return server_credentials(lambda: self._identity or first, require_client_cert=required)

    def reload(self) -> None:
        """Reloads the access rules, the certificate paths and the certificates."""
        if self._load_config is not None:
            try:
                config = self._load_config()
            except CoordError as error:
                log.error("could not reload the configuration", extra={"why": error.message})
                return
            new = config.security
            files = replace(self._config.security, ca=new.ca, cert=new.cert, key=new.key)
            self._config = replace(self._config, security=files)
            self._authorizer.set_access(new.access)
            log.info("access rules reloaded", extra={"entries": len(new.access)})
        self.reload_certificates()

    def reload_certificates(self) -> None:
        """Switches to the certificate files if they have changed and are valid."""
        try:
            loaded = load_identity(self._config, self._name)
        except CoordError as error:
            log.error("the certificates cannot be used", extra={"why": error.message})
            return
        if loaded is None or loaded == self._identity or self.http_context is None:
            return
        self._identity = loaded
        self.http_context.load_cert_chain(loaded.cert_file, loaded.key_file)
        self.on_peer_contexts(loaded.peer_contexts())
        log.info("certificates reloaded", extra={"file": loaded.cert_file})

    async def watch(self) -> None:
        """Checks the certificate files until cancelled. Returns at once without TLS."""
        checks = 0
        while self._identity is not None:
            if checks % CHECKS_PER_DAY == 0:
                self._warn_if_expiring(self._identity)
            checks += 1
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.reload_certificates()

    def _warn_if_expiring(self, current: Identity) -> None:
        from coord.config.certs import days_left

        days = days_left(current.cert)
        if days < WARNING_DAYS:
            log.warning(
                "the certificate expires soon; renew it with: coordctl certs renew",
                extra={"file": current.cert_file, "days": days},
            )
