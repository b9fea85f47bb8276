"""Requests per second through the router, and through the same proxy with a fixed address.

`static` has the router's settings. `plain` has the proxy's defaults instead, which reuse idle
connections to the server without testing them.
"""

import asyncio
import os
import re
import shutil
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from statistics import median

from coord.daemon.local import LOOPBACK
from coord.errors import Unavailable
from coord.router import haproxy_config, pgbouncer_config
from coord.router.child import find_program
from coord.router.settings import RouterSettings
from tools.bench.programs import UNPACKED, unpack
from tools.bench.routed.services import PLACES, HttpService, PostgresService
from tools.harness.processes import running
from tools.harness.servers import GROUP, bin_dir

CONNECTIONS = "16"
PLAIN_HAPROXY = """\
listen service
    mode http
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    bind {listen}
    server primary {server}
"""
PLAIN_PGBOUNCER = """\
[databases]
* = host={host} port={port}
[pgbouncer]
listen_addr = {listen}
listen_port = {listen_port}
unix_socket_dir =
pool_mode = transaction
auth_type = scram-sha-256
auth_file = auth_file
"""


async def compare(service: HttpService | PostgresService, *, quick: bool) -> dict[str, float]:
    """The ratios are medians over short rounds, because the machine's speed drifts."""
    primary = await service.wait_until_healthy()
    ports = dict(
        zip(("router", "static", "plain"), (service.port, *service.spare_ports), strict=True)
    )
    async with AsyncExitStack() as stack:
        for name in ("static", "plain"):
            folder = service.folder / name
            folder.mkdir()
            settings = RouterSettings(
                group=GROUP, host=LOOPBACK, port=ports[name], id=name, state=folder
            )
            command = configure(service, primary, settings, plain=name == "plain")
            in_folder = ("/usr/bin/env", "-C", str(folder), *command)
            log = service.folder / f"{name}.log"
            await stack.enter_async_context(running(*in_folder, log=log, port=ports[name]))
        rates: dict[str, list[float]] = {name: [] for name in ports}
        for _ in range(2 if quick else 7):
            for name, port in ports.items():
                rates[name].append(await measure_rate(service, port, 1 if quick else 2))

    def ratio(name: str) -> float:
        pairs = zip(rates["router"], rates[name], strict=True)
        return round(median(ours / theirs for ours, theirs in pairs), 2)

    found = {f"{name}_per_s": round(median(values), 0) for name, values in rates.items()}
    return found | {"ratio": ratio("static"), "plain_ratio": ratio("plain")}


def configure(
    service: HttpService | PostgresService, primary: str, settings: RouterSettings, *, plain: bool
) -> Sequence[str]:
    """Write the proxy's files, and return its command."""
    host, listen = PLACES[primary].address, f"{LOOPBACK}:{settings.port}"
    if isinstance(service, HttpService):
        server = f"{host}:{service.member_port}"
        (settings.state / "haproxy.cfg").write_text(
            PLAIN_HAPROXY.format(listen=listen, server=server)
            if plain
            else haproxy_config.render_config(settings, [listen], server)
        )
        return find_program("haproxy"), "-db", "-f", "haproxy.cfg"
    port = service.group.ports[primary]
    with_users = replace(settings, protocol="postgres", auth_file=service.auth_file)
    files = pgbouncer_config.Configuration(with_users).render(f"{host}:{port}")
    if plain:
        files[pgbouncer_config.MAIN_FILE] = PLAIN_PGBOUNCER.format(
            host=host, port=port, listen=LOOPBACK, listen_port=settings.port
        ).encode()
    for name, content in files.items():
        (settings.state / name).write_bytes(content)
    shutil.chown(settings.state, "postgres")
    account = ("--reuid", "postgres", "--regid", "postgres", "--init-groups", "--pdeathsig", "keep")
    return "setpriv", *account, find_program("pgbouncer"), pgbouncer_config.MAIN_FILE


async def measure_rate(service: HttpService | PostgresService, port: int, seconds: int) -> float:
    """Send the cheapest requests, in which the proxy has the largest share of the work."""
    if isinstance(service, HttpService):
        load = ("-t1", "-c", CONNECTIONS, "-d", f"{seconds}s", f"http://{LOOPBACK}:{port}/")
        output = await run(*find_wrk(), *load)
        if "Non-2xx" in output or "Socket errors" in output:
            raise Unavailable(f"requests failed: {output}")
        return float(re.findall(r"Requests/sec: +([\d.]+)", output)[0])
    script = service.folder / "select.sql"
    script.write_text("SELECT 1;\n")
    options = ("-n", "-c", CONNECTIONS, "-T", str(seconds), "-f", str(script), service.dsn(port))
    output = await run(str((bin_dir("postgres") or Path()) / "pgbench"), *options)
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def find_wrk() -> tuple[str, ...]:
    """Return the command of the HTTP load generator, which is unpacked if it is not installed."""
    if found := shutil.which("wrk"):
        return (found,)
    if not (UNPACKED / "usr/bin/wrk").exists():
        unpack(("wrk", "libluajit-5.1-2"), UNPACKED)
    libraries = os.pathsep.join(map(str, UNPACKED.glob("usr/lib/*-linux-*")))
    return "/usr/bin/env", f"LD_LIBRARY_PATH={libraries}", str(UNPACKED / "usr/bin/wrk")


async def run(*command: str) -> str:
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    output = (await process.communicate())[0].decode()
    if process.returncode:
        raise Unavailable(f"{' '.join(command)} failed: {output[-500:]}")
    return output
