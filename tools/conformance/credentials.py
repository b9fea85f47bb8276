"""A member's certificate and token, and what its relay needs to check them."""

import secrets
from pathlib import Path

import grpc

from coord.config.certs import create_authority, issue
from coord.daemon.local import LOOPBACK

FILES = {
    "COORD_CA": "ca.crt",
    "COORD_CERT": "member.crt",
    "COORD_KEY": "member.key",
    "COORD_TOKEN_FILE": "token",
}


class Credentials:
    """Issued by a new CA. They replace the files of earlier ones in `folder`."""

    def __init__(self, folder: Path) -> None:
        new = folder / f"ca-{secrets.token_hex(4)}"
        ca = create_authority(new)
        certificate, key = issue(new, "n1", hosts=[LOOPBACK])
        issue(new, "member", kind="client")
        self.token = secrets.token_urlsafe()
        (new / "token").write_text(self.token)
        self.server = grpc.ssl_server_credentials(
            [(key.read_bytes(), certificate.read_bytes())],
            ca.read_bytes(),
            require_client_auth=True,
        )
        self.variables = {
            variable: str((new / name).replace(folder / name)) for variable, name in FILES.items()
        }
