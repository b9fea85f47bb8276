"""Decides whether a MariaDB server offers TLS with a certificate that the agent generates."""

import re
import subprocess
from functools import lru_cache
from pathlib import Path
from typing import Final

from coord.agent.databases.mysql.config.options import TOOL_TIMEOUT_S, Options
from coord.agent.databases.mysql.config.settings import ServerSettings, leaves_tls_to_agent
from coord.agent.databases.storage.certificate import CERTIFICATE, provide_certificate

OWN_CERTIFICATE: Final = (11, 4)
"""From this version on the server generates one, which its clients verify by their password."""


def certificate_arguments(settings: ServerSettings, given: Options) -> tuple[str, ...]:
    """The arguments for the next start. They are not among the options that a reload compares, so
    that no restart becomes pending for them. Blocks."""
    wanted = settings.uses_tls and not settings.tls_ca
    if not (wanted and leaves_tls_to_agent(given)) or _generates_its_own(settings):
        return ()
    path = settings.data.absolute() / CERTIFICATE
    return (f"--ssl-cert={path}", f"--ssl-key={path}") if provide_certificate(settings) else ()


def _generates_its_own(settings: ServerSettings) -> bool:
    try:
        return _read_version(settings.server, settings.server.stat().st_ctime_ns) >= OWN_CERTIFICATE
    except (OSError, subprocess.SubprocessError):
        return False


@lru_cache(maxsize=4)
def _read_version(server: Path, _changed_ns: int) -> tuple[int, ...]:
    """The major and minor version, or nothing. It is cached, because asking takes 50 ms of CPU."""
    command = (server, "--no-defaults", "--version")
    done = subprocess.run(command, capture_output=True, timeout=TOOL_TIMEOUT_S, check=True)
    version = re.search(rb" Ver (\d+)\.(\d+)", done.stdout)
    return tuple(map(int, version.groups())) if version else ()
