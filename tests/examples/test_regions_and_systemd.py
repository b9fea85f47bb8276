"""The regions and systemd examples. The others are tested with the features that they show."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[2] / "examples"


def test_services_keep_responding_while_a_region_is_drained() -> None:
    done = subprocess.run(
        (sys.executable, EXAMPLES / "regions/close_region.py", "--json"),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert "region east no longer owns any slots" in result["told"]
    assert set(result["services"]) == {"search", "profiles", "playback"}
    for one in result["services"].values():
        assert one["answers"] > 1


def test_a_systemd_service_fails_over_without_overlap() -> None:
    done = subprocess.run(
        (sys.executable, EXAMPLES / "systemd/two_hosts.py", "--json"),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert (result["ran_on"], result["ran_twice_at_once"]) == (3, False)


@pytest.mark.needs("systemd")
def test_systemd_accepts_the_drop_in(tmp_path: Path) -> None:
    unit = (EXAMPLES.parent / "deploy/systemd/coord-agent@.service").read_text()
    unit = unit.replace("/opt/coord/bin/", f"{Path(sys.executable).parent}/")
    (tmp_path / "coord-agent@reports.service").write_text(unit)
    drop_in = "coord-agent@reports.service.d"
    shutil.copytree(EXAMPLES / "systemd" / drop_in, tmp_path / drop_in)
    verify = ("systemd-analyze", "verify", "--man=no", tmp_path / "coord-agent@reports.service")
    done = subprocess.run(verify, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
