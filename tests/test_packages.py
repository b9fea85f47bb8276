"""What is shipped: the wheel, the units, the setup script, the container files."""

import os
import re
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml

from coord.config import load

ROOT = Path(__file__).parent.parent
DEPLOY = ROOT / "deploy"
UNITS = ["coordd@.service", "coord-agent@.service"]
PROGRAMS = ("coordd", "coordctl", "coord-agent")
EXPOSURE_MAX = {"coordd@.service": 15, "coord-agent@.service": 45}
"""Tenths, as `systemd-analyze security` judges; an agent runs programs that it does not know."""


def run(*command: str | Path, **settings: object) -> str:
    """What it printed. It must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, **settings)  # type: ignore[call-overload]
    assert done.returncode == 0, done.stdout + done.stderr
    return str(done.stdout)


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with wheel and sdist."""
    folder = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "hatchling", "build", "--directory", folder, cwd=ROOT)
    return folder


def test_the_wheel_works_without_the_source(built: Path, tmp_path: Path) -> None:
    [wheel] = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(tmp_path)
    assert (tmp_path / "coord/web/static/index.html").stat().st_size
    assert (tmp_path / "coord/py.typed").exists()
    [entries] = tmp_path.glob("*.dist-info/entry_points.txt")
    found = dict(re.findall(r"^(\S+) = (\S+)$", entries.read_text(), re.MULTILINE))
    assert set(PROGRAMS) == set(found)
    for program, entry in found.items():
        module, _, function = entry.partition(":")
        script = f"import coord, {module}; print(coord.__file__); {module}.{function}()"
        told = run(
            *(sys.executable, "-c", script, "--help"),
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(tmp_path)},
        )
        assert told.startswith(str(tmp_path)), "the source was used instead"
        assert "Usage:" in told, program


def test_the_sdist_has_what_it_takes_to_build_and_deploy(built: Path) -> None:
    [sdist] = built.glob("*.tar.gz")
    with tarfile.open(sdist) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {
        "pyproject.toml",
        "LICENSE",
        "coord/core/fsm/machine.py",
        "deploy/setup-debian",
    } <= names
    assert not any(name.startswith((".venv", "tests", "data")) for name in names)


def test_programs_tell_their_version() -> None:
    for program in ("coordd", "coordctl"):
        told = run(Path(sys.executable).parent / program, "--version")
        assert re.search(r"\d+\.\d+\.\d+", told)


@pytest.mark.parametrize("unit", UNITS)
@pytest.mark.needs("systemd")
def test_systemd_finds_no_fault_with_a_unit(unit: str, tmp_path: Path) -> None:
    text = (DEPLOY / "systemd" / unit).read_text()
    # The programs are not installed here: others stand for them.
    (tmp_path / unit).write_text(text.replace("/opt/coord/bin/", f"{Path(sys.executable).parent}/"))
    run("systemd-analyze", "verify", "--man=no", tmp_path / unit)
    threshold = f"--threshold={EXPOSURE_MAX[unit]}"
    run("systemd-analyze", "security", "--offline=true", threshold, tmp_path / unit)


def test_the_setup_script_tells_what_it_would_do_and_does_nothing(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    certs.mkdir()
    command = [DEPLOY / "setup-debian", "--dry-run", "--node", "n2", "--certs", certs]
    command += ["--config", ROOT / "cluster.toml"]
    refused = subprocess.run(command, capture_output=True, text=True)
    assert refused.returncode == 2
    assert "coordctl certs issue n2" in refused.stderr
    for name in ("ca.crt", "n2.crt", "n2.key"):
        (certs / name).touch()
    told = run(*command)
    assert "useradd --system" in told
    assert "systemctl restart coordd@n2.service" in told
    assert f"{certs}/n2.key /etc/coord/certs/" in told


def test_the_container_files_fit_together() -> None:
    folder = DEPLOY / "container"
    compose = yaml.safe_load((folder / "compose.yaml").read_text())
    config = load(folder / "cluster.toml")
    assert {node.name for node in config.nodes} == set(compose["services"])
    for name, service in compose["services"].items():
        assert service["command"][-1] == name
        assert f"{name}:{config.storage.dir}" in service["volumes"]
        assert service["cap_drop"] == ["ALL"]
    lines = re.sub(r"\\\n", " ", (folder / "Dockerfile").read_text()).splitlines()
    steps = [line.split() for line in lines if line and not line.startswith("#")]
    known = [
        "FROM",
        "WORKDIR",
        "COPY",
        "RUN",
        "ENV",
        "VOLUME",
        "USER",
        "STOPSIGNAL",
        "ENTRYPOINT",
        "CMD",
    ]
    assert {step[0] for step in steps} <= set(known)
    for step in steps:
        if step[0] == "COPY" and not step[1].startswith("--from"):
            assert all((ROOT / source).exists() for source in step[1:-1])
