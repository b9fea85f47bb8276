"""Checks the shipped artifacts: wheel, sdist, systemd units, setup script and container files."""

import io
import os
import re
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
import yaml
from packaging.version import Version

from coord.config import load
from coord.deployment.package import build_package

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
UNITS = ["coordd@.service", "coord-agent@.service", "coord-router@.service"]
PROGRAMS = ("coordd", "coordctl", "coord-agent")
EXPOSURE_MAX = {"coordd@.service": 15, "coord-agent@.service": 45, "coord-router@.service": 35}
"""`systemd-analyze security` scores, in tenths. The agent must run arbitrary programs."""


def run(*command: str | Path, **settings: object) -> str:
    """Runs a command, asserts that it succeeds, and returns its output."""
    completed = subprocess.run(command, capture_output=True, text=True, **settings)  # type: ignore[call-overload]
    assert completed.returncode == 0, completed.stdout + completed.stderr
    return str(completed.stdout)


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with wheel and sdist."""
    folder = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "hatchling", "build", "--directory", folder, cwd=ROOT)
    return folder


def test_the_wheel_works_without_the_source(dist: Path, tmp_path: Path) -> None:
    [wheel] = dist.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(tmp_path)
    assert (tmp_path / "coord/web/static/index.html").stat().st_size
    assert (tmp_path / "coord/py.typed").exists()
    [entries] = tmp_path.glob("*.dist-info/entry_points.txt")
    found = dict(re.findall(r"^(\S+) = (\S+)$", entries.read_text(), re.MULTILINE))
    assert set(PROGRAMS) == set(found)
    for program, entry in found.items():
        module, _, function = entry.partition(":")
        script = f"import coord, {module}; print(coord.__file__, flush=True); {module}.{function}()"
        output = run(
            *(sys.executable, "-c", script, "--help"),
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(tmp_path)},
        )
        assert output.startswith(str(tmp_path)), "the source was used instead"
        assert "Usage:" in output, program
        if program == "coordctl":
            command = (sys.executable, "-c", script, "help", "no_standby")
            output = run(*command, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(tmp_path)})
            assert f"[1] {tmp_path}/coord/manual/docs/how-to/" in output


def test_both_wheels_have_the_same_files(dist: Path) -> None:
    def files(wheel: Path | io.BytesIO) -> set[str]:
        with zipfile.ZipFile(wheel) as archive:
            return {name for name in archive.namelist() if name.startswith("coord/")}

    deployed, built = build_package(), files(*dist.glob("*.whl"))
    assert files(io.BytesIO(deployed.files[deployed.wheel_name])) == built


def test_the_sdist_contains_the_build_and_deployment_files(dist: Path) -> None:
    [sdist] = dist.glob("*.tar.gz")
    with tarfile.open(sdist) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {
        "pyproject.toml",
        "LICENSE",
        "coord/core/fsm/machine.py",
        "deploy/setup-debian",
    } <= names
    assert not any(name.startswith((".venv", "tests", "data")) for name in names)


def test_programs_print_their_version() -> None:
    release = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    for program in ("coordd", "coordctl"):
        output = run(Path(sys.executable).parent / program, "--version")
        assert output.split()[-1] == release


@pytest.mark.parametrize("unit", UNITS)
@pytest.mark.needs("systemd")
def test_units_pass_systemd_analyze(unit: str, tmp_path: Path) -> None:
    text = (DEPLOY / "systemd" / unit).read_text()
    # /opt/coord does not exist here, so use the programs of the virtual environment.
    (tmp_path / unit).write_text(text.replace("/opt/coord/bin/", f"{Path(sys.executable).parent}/"))
    run("systemd-analyze", "verify", "--man=no", tmp_path / unit)
    threshold = f"--threshold={EXPOSURE_MAX[unit]}"
    run("systemd-analyze", "security", "--offline=true", threshold, tmp_path / unit)


def test_a_dry_run_of_the_setup_script_prints_its_commands(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    certs.mkdir()
    command = [DEPLOY / "setup-debian", "--dry-run", "--node", "n2", "--certs", certs]
    command += ["--config", ROOT / "cluster.toml"]
    refused = subprocess.run(command, capture_output=True, text=True)
    assert refused.returncode == 2
    assert "coordctl certs issue n2" in refused.stderr
    for name in ("ca.crt", "n2.crt", "n2.key"):
        (certs / name).touch()
    output = run(*command)
    assert "useradd --system" in output
    assert "systemctl restart coordd@n2.service" in output
    assert f"{certs}/n2.key /etc/coord/certs/" in output


def test_the_container_files_are_consistent() -> None:
    folder = DEPLOY / "container"
    compose = yaml.safe_load((folder / "compose.yaml").read_text())
    config = load(folder / "cluster.toml")
    assert {node.name for node in config.nodes} == set(compose["services"])
    for name, service in compose["services"].items():
        assert service["command"][-1] == name
        assert f"{name}:{config.storage.dir}" in service["volumes"]
        assert service["cap_drop"] == ["ALL"]
    services = compose["services"].values()
    assert {(service["image"], service["pull_policy"]) for service in services} == {
        ("coord", "never")
    }
    assert sum("build" in service for service in services) == 1
    context = (ROOT / ".dockerignore").read_text().splitlines()
    lines = re.sub(r"\\\n", " ", (folder / "Dockerfile").read_text()).splitlines()
    steps = [line.split() for line in lines if line and not line.startswith("#")]
    instructions = [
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
    assert {step[0] for step in steps} <= set(instructions)
    for step in steps:
        if step[0] == "COPY" and not step[1].startswith("--from"):
            assert all((ROOT / source).exists() for source in step[1:-1])
            assert all(f"!{source}" in context for source in step[1:-1])


def test_the_lowest_allowed_versions_are_those_that_the_generated_code_needs() -> None:
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    floors = dict(re.findall(r"^([\w-]+)>=([\d.]+)", "\n".join(dependencies), re.MULTILINE))
    code = "".join(path.read_text() for path in ROOT.glob("coord/*/v1/*_pb2*.py"))
    [protobuf] = set(re.findall(r"Protobuf Python Version: (\S+)", code))
    [grpcio] = set(re.findall(r"GRPC_GENERATED_VERSION = '(\S+)'", code))
    assert Version(floors["protobuf"]) == Version(protobuf)
    for name in ("grpcio", "grpcio-health-checking", "grpcio-reflection"):
        assert Version(floors[name]) == Version(grpcio), name
