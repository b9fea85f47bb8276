"""The agent runs as the server's user, as it does under systemd."""

import os
import shutil
import sys
import sysconfig
from pathlib import Path

import pytest

from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow


@pytest.mark.matrix
@pytest.mark.skipif(os.geteuid() != 0, reason="without root, every other test covers this")
def test_create_clone_reload_failover_and_rejoin_without_root(make_cluster):
    cluster = make_cluster(lease="10s")
    a, b = cluster.a, cluster.b
    paths = f"{Path(__file__).parents[2]}:{sysconfig.get_path('purelib')}"
    # The virtual environment's interpreter may be in root's home directory.
    python = shutil.which("python3", path=os.defpath) or sys.executable
    prefix = [*cluster.as_account, "--reset-env", "env", f"PYTHONPATH={paths}"]
    if cluster.run(*prefix, python, "-c", "import coord, grpc").returncode:
        pytest.skip(f"{cluster.account} cannot run coord with {python}")
    for host in (a, b):
        host.prefix = [*prefix, f"TMPDIR={host.home}", "sh", "-c", f'exec {python} "$@"']
    cluster.bootstrap(a, b)
    assert Path(f"/proc/{a.process.pid}").stat().st_uid != 0
    checked = cluster.run(*a.prefix, *a.configure(), "check")
    assert checked.returncode == 0, checked.stdout + checked.stderr
    a.reload()
    a.insert(3)
    a.crash()
    wait_for(b.writable)
    b.insert(2)
    a.start()
    cluster.wait_for_standby(a, b)
    assert a.agent("reinit", "--yes").returncode == 0  # As root.
    wait_for(lambda: any(a.home.glob("data.coord/replaced/*-data-*/coord.reinit")))
    wait_for(lambda: a.count() == 5)
