"""Runs a real nginx with deploy/nginx/coord.conf, unprivileged and on loopback."""

import asyncio
import os
import pwd
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from coord.config.certs import issue
from tests.support.requirements import unavailable
from tools.harness.secure_cluster import SecureCluster

ROOT = Path(__file__).parents[3]


def main_config(http: str) -> str:
    """An nginx.conf that writes only below the prefix. `http` goes into that block."""
    modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{module}_temp_path temp;" for module in modules)
    return f"""
        pid nginx.pid;
        error_log stderr info;
        events {{}}
        http {{ access_log off; {paths} {http} }}
    """


def find_nginx() -> str:
    path = os.pathsep.join((str(ROOT / ".venv/nginx/bin"), os.environ["PATH"], "/usr/sbin"))
    return shutil.which("nginx", path=path) or unavailable("no nginx: scripts/setup unpacks it")


def write_prefix(prefix: Path, cluster: SecureCluster, address: str) -> None:
    """Changes only the addresses and the directory in the shipped file."""
    config = (ROOT / "deploy/nginx/coord.conf").read_text()
    changes = {f"10.0.0.{n}:7101": api for n, api in enumerate(cluster.endpoints, 1)}
    changes |= {"    listen 7443": f"    listen {address}", "/etc/coord/certs": str(prefix)}
    for old, new in changes.items():
        assert old in config
        config = config.replace(old, new)
    (prefix / "coord.conf").write_text(config)
    main = "daemon off; master_process off;" + main_config("include coord.conf;")
    (prefix / "nginx.conf").write_text(main)
    proxy = issue(cluster.certs, "proxy", hosts=["127.0.0.1"])
    client = issue(cluster.certs, "nginx", kind="client")
    # Copy the executable too, since another user may be unable to enter this checkout.
    for file in (cluster.ca, *proxy, *client, find_nginx()):
        shutil.copy(file, prefix)


def write_dashboard_prefix(prefix: Path, cluster: SecureCluster, address: str) -> None:
    """As `write_prefix`, for the dashboard's file. /bare is served as by a proxy that does not add
    the trailing slash."""
    write_prefix(prefix, cluster, address)
    shipped = (ROOT / "deploy/nginx/dashboard.conf").read_text()
    shipped = shipped.replace("10.0.0.1:7201", cluster.nodes["n1"].http)
    shipped = shipped.replace("/etc/coord/certs", str(prefix))
    others = (shipped.replace("location /coord/", f"location {at}") for at in ("= /bare", "/bare/"))
    (prefix / "coord.conf").write_text(
        f"server {{ listen {address} ssl; ssl_certificate proxy.crt; ssl_certificate_key proxy.key;"
        f"\n{shipped}{''.join(others)} location / {{ return 404; }} }}"
    )


def start(prefix: Path, log: Path) -> subprocess.Popen[bytes]:
    user = {}
    if os.geteuid() == 0:
        nobody = pwd.getpwnam("nobody")
        user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        for path in (prefix, *prefix.iterdir()):
            os.chown(path, nobody.pw_uid, nobody.pw_gid)
    with log.open("wb") as errors:
        command = (prefix / "nginx", "-p", prefix, "-c", "nginx.conf", "-e", "stderr")
        return subprocess.Popen(command, stderr=errors, **user)


@asynccontextmanager
async def nginx(cluster: SecureCluster, write=write_prefix) -> AsyncIterator[str]:
    """Starts nginx in front of the cluster and yields its address."""
    port, log = cluster.spare_ports[0], cluster.folder / "nginx.log"
    with TemporaryDirectory(prefix="coord-nginx-") as folder:
        write(Path(folder), cluster, f"127.0.0.1:{port}")
        process = start(Path(folder), log)
        try:
            async with asyncio.timeout(30):
                while True:
                    assert process.poll() is None, log.read_text()
                    with suppress(ConnectionRefusedError):
                        _, writer = await asyncio.open_connection("127.0.0.1", port)
                        writer.close()
                        break
                    await asyncio.sleep(0.02)
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()
            process.wait()
