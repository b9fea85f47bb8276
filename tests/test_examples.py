"""Examples that one command starts; others are tested where what they show is."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

EXAMPLES = Path(__file__).parent.parent / "examples"


def test_a_region_is_closed_and_customers_hardly_notice() -> None:
    done = subprocess.run(
        (sys.executable, EXAMPLES / "regions/close_region.py", "--json"),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert "region east no longer owns any slots" in found["told"]
    assert set(found["services"]) == {"search", "profiles", "playback"}
    for one in found["services"].values():
        assert one["answers"] > 1


def test_a_systemd_service_runs_on_one_host_or_the_other() -> None:
    done = subprocess.run(
        (sys.executable, EXAMPLES / "systemd/two_hosts.py", "--json"),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert (told["ran_on"], told["ran_twice_at_once"]) == (3, False)


def test_systemd_finds_no_fault_with_the_service_s_own_settings(tmp_path: Path) -> None:
    unit = (EXAMPLES.parent / "deploy/systemd/coord-agent@.service").read_text()
    unit = unit.replace("/opt/coord/bin/", f"{Path(sys.executable).parent}/")
    (tmp_path / "coord-agent@reports.service").write_text(unit)
    own = "coord-agent@reports.service.d"
    shutil.copytree(EXAMPLES / "systemd" / own, tmp_path / own)
    verify = ("systemd-analyze", "verify", "--man=no", tmp_path / "coord-agent@reports.service")
    done = subprocess.run(verify, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
