"""A node's certificates and its list of callers, exchanged while it runs.

Certificates are looked at every half minute, so that whatever renews them need not know coord. The
configuration's [[access]] entries are read again on SIGHUP only: nobody wants a file to count while
he is still typing. What cannot be used is told in the log, and the old goes on to count.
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

LOOK_S: Final = 30.0
WARNING_DAYS: Final = 21
"""A certificate that ends so soon is told in the log once a day."""
LOOKS_A_DAY: Final = int(24 * 3600 / LOOK_S)

Links = tuple[ssl.SSLContext, ssl.SSLContext]


class Papers:
    def __init__(
        self, config: Config, name: str, authorizer: Authorizer, read: Callable[[], Config] | None
    ) -> None:
        """`read`: gets the configuration anew. Raises ConfigError, as `config.tls.identity`."""
        self._config = config
        self._name = name
        self._authorizer = authorizer
        self._read = read
        self._own = load_identity(config, name)
        asking = config.security.pages is WebAuth.CERTIFICATE
        self.pages = self._own.http_context(request_cert=asking) if self._own else None
        """For the HTTP port: the same object, whatever is in it."""
        self.on_links: Callable[[Links], None] = lambda links: None

    def links(self) -> Links | None:
        return self._own.peer_contexts() if self._own else None

    def api_credentials(self) -> grpc.ServerCredentials | None:
        """For the gRPC port. New connections use the certificate and CA that were loaded last."""
        if (first := self._own) is None:
            return None
        required = self._config.security.require_client_cert
        return server_credentials(lambda: self._own or first, require_client_cert=required)

    def reload(self) -> None:
        """Reads configuration and certificates again."""
        if self._read is not None:
            try:
                config = self._read()
            except CoordError as error:
                log.error("the configuration was not read again", extra={"why": error.message})
                return
            new = config.security
            files = replace(self._config.security, ca=new.ca, cert=new.cert, key=new.key)
            self._config = replace(self._config, security=files)
            self._authorizer.renew(new.access)
            log.info("callers read again", extra={"entries": len(new.access)})
        self.look()

    def look(self) -> None:
        """Takes up certificates that were exchanged, if they are right."""
        try:
            found = load_identity(self._config, self._name)
        except CoordError as error:
            log.error("the certificates cannot be used", extra={"why": error.message})
            return
        if found is None or found == self._own or self.pages is None:
            return
        self._own = found
        self.pages.load_cert_chain(found.cert_file, found.key_file)
        self.on_links(found.peer_contexts())
        log.info("new certificates count from now on", extra={"file": found.cert_file})

    async def watch(self) -> None:
        """Until cancelled."""
        looks = 0
        while self._own is not None:
            if looks % LOOKS_A_DAY == 0:
                self._warn(self._own)
            looks += 1
            await asyncio.sleep(LOOK_S)
            self.look()

    def _warn(self, own: Identity) -> None:
        from coord.config.certs import days_left

        days = days_left(own.cert)
        if days < WARNING_DAYS:
            log.warning(
                "the certificate ends soon; make a new one with: coordctl certs renew",
                extra={"file": own.cert_file, "days": days},
            )
