"""What a host's system needs before coord is put there, and what could get in its way later."""

import re
from collections.abc import Iterator

from coord.deployment.directory.copied_packages import unusable_modules
from coord.deployment.layout import SECRET_NAME, UNPINNED
from coord.deployment.model import File, Unit
from coord.deployment.package import Package
from coord.deployment.planning import versions
from coord.deployment.remote.survey import WRITTEN_FOLDERS, Survey, rival_services

FREE_MIB = 500
"""For Debian's Python and coord's own environment."""
CLOCK_OFFSET_MAX_S = 1800
"""A new certificate is valid from an hour ago."""
PYTHON_MIN = "3.11"
"""Repeats pyproject.toml's `requires-python`."""
TESTED_DEBIANS = ("13", "12")


def check_system(survey: Survey, now_s: int) -> Iterator[str]:
    system, *rest = survey.get("host", "system").split() or ["an unknown system"]
    major = int(rest[0]) if system == "debian" and rest and rest[0].isdigit() else 12
    if "debian" not in (system, *rest) or major < 12:
        yield f"it runs {' '.join([system, *rest[:1]])}; install Debian 12 or newer"
    if not survey.get("host", "systemd"):
        yield "systemd is not running there; use a machine that boots with systemd"
    if abs(offset_s := int(survey.get("host", "time")) - now_s) > CLOCK_OFFSET_MAX_S:
        yield (
            f"its clock differs from this machine's by {abs(offset_s) // 60} minutes, so it may "
            f"reject certificates; set the clock that is wrong"
        )


def untested_system(survey: Survey) -> Iterator[str]:
    system = " ".join(survey.get("host", "system").split()[:2])
    if system.removeprefix("debian ") not in TESTED_DEBIANS:
        yield (
            f"it runs {system}, which is untested: coord is tested on Debian "
            f"{' and '.join(TESTED_DEBIANS)}, so run a drill before you rely on it"
        )


def _check_python(survey: Survey) -> Iterator[str]:
    """Yields a problem if Python is too old, or missing and unknown."""
    if python := survey.get("host", "python"):
        if release(python) < release(PYTHON_MIN):
            yield (
                f"its python3 is Python {python}, and coord needs {PYTHON_MIN} or newer; use a "
                f"distribution that has it, such as Debian {TESTED_DEBIANS[0]}"
            )
    elif any(untested_system(survey)):
        yield f"it has no python3, and apt knows none; install Python {PYTHON_MIN} or newer"


def missing_programs(unit: Unit, survey: Survey) -> Iterator[str]:
    for program in unit.programs:
        if not survey.get("program", program):
            yield f"{unit.name} needs the program {program}; install it there"


def check_installation(survey: Survey, package: Package) -> Iterator[str]:
    yield from _check_python(survey)
    installed = installed_version(survey)
    if release(installed) > release(package.version):
        yield (
            f"it has coord {installed}, and an older release may not open its data; use a coordctl "
            f"of that version instead of {package.version}"
        )
    for folder in WRITTEN_FOLDERS:
        harmful = {"ro", "noexec"} if folder == "/opt/coord" else {"ro"}
        for option in harmful.intersection(survey.get("mount", folder).split(",")):
            yield f"{folder} is on a file system with the option {option}; mount it without"
    if int(survey.get("host", "free")) < FREE_MIB:
        yield f"/opt has {survey.get('host', 'free')} MiB free; make {FREE_MIB} MiB available"


def installed_version(survey: Survey) -> str:
    return survey.get("host", "version").removeprefix("coord-").removesuffix(".dist-info")


def release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]


def services_to_mask(unit: Unit, survey: Survey, installs: list[str]) -> Iterator[str]:
    """One that runs has another port, or else the unit's port is reported as in use."""
    for name in rival_services(unit):
        states = set(survey.get("service", name).split())
        exists = states & {"enabled", "disabled"} or any(one.startswith(name) for one in installs)
        if states and exists and not states & {"active", "masked"}:
            yield f"{name}.service"


def exposures(unit: Unit) -> Iterator[str]:
    for file in (file for file in unit.files if file.path.startswith("/etc/systemd/")):
        lines = re.findall(r"(?m)^\s*Environment\s*=(.*)", file.content.decode())
        if any(map(SECRET_NAME.search, lines)):
            yield (
                f"every account can read Environment= in {file.path}; move secrets to a file of "
                f"the service, and name that with EnvironmentFile="
            )
        if b"\nSupplementaryGroups=coord" in file.content:
            yield f"{unit.name} has the node's group; run: coordctl service secure {unit.group}"


def check_compiled_modules(unit: Unit, survey: Survey) -> Iterator[tuple[File, str]]:
    """One file that the host's Python cannot load stands for all. A new one is preferred."""
    python, machine = survey.get("host", "python"), survey.get("host", "machine")
    modules = unusable_modules(unit.files, python, machine) if python and unit.runs_python else ()
    if found := min(modules, key=lambda module: survey.has(module[0]), default=None):
        file, built_for = found
        problem = (
            f"{file.source} was built for {built_for}, but this host has Python {python} on "
            f"{machine}; replace the copied packages of {unit.instance} with a requirements.txt, "
            f"and set requirements = true for it in deploy.toml"
        )
        yield file, problem


def check_version(unit: Unit, survey: Survey) -> Iterator[str]:
    if unit.version not in ("", UNPINNED):
        found = survey.get("text", f"{unit.data}/PG_VERSION").split() or versions.available(
            unit, survey
        )
        if found and unit.version not in found:
            yield (
                f"{unit.instance} has the version {unit.version} in deploy.toml, but this host has "
                f"{', '.join(found)}; correct that key, or add the server's apt repository there"
            )
