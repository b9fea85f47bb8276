"""The command line: prepares image and wheels, then runs the steps in private namespaces."""

import fcntl
import inspect
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import click

from tools.chaos.namespaces import UNSUPPORTED, build_namespace_prefix
from tools.vm import miniflux, releases
from tools.vm.container import remove_cgroups
from tools.vm.image import cached_image
from tools.vm.layout import LOGS, NUMBERS
from tools.vm.requirements import find_problems
from tools.vm.steps import CONTAINERS_ONLY, SERIES, STEPS, VMS_ONLY, choose_containers, select

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "coord/vm-test"
EPILOG = "\b\nSteps:\n" + "\n".join(
    f"  {name:16} {(inspect.getdoc(step) or '').splitlines()[0]}" for name, step in STEPS.items()
)


@click.command(epilog=EPILOG)
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)), metavar="[STEP]...")
@click.option("--rebuild", is_flag=True, help=f"Discard the image and wheels in {CACHE}.")
@click.option("--keep", is_flag=True, help="Keep the guests running afterwards, until Ctrl-C.")
@click.option(
    "--attach",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="Run the steps on the guests of a run with --keep, which prints this directory.",
)
@click.option("--containers", is_flag=True, help="Boot containers instead, as test-hosts does.")
@click.option("--busy", is_flag=True, help="Give miniflux's cluster the timing of emulated guests.")
def main(
    steps: tuple[str, ...],
    containers: bool,
    rebuild: bool,
    keep: bool,
    attach: Path | None,
    busy: bool,
) -> None:
    """Follow the manual on three QEMU guests, and check that at most one primary runs.

    Runs all steps, or the named ones and those that they need. Needs root on Debian.

    Exits with 1 if a step fails, and with 3 if this host cannot run the test.
    """
    if attach and (keep or rebuild or not steps or not (attach / "pid").exists()):
        raise click.UsageError("--attach takes the directory that --keep printed, and steps only")
    possible = tuple(
        name for name in STEPS if name not in (VMS_ONLY if containers else CONTAINERS_ONLY)
    )
    if others := [name for name in steps if name not in possible]:
        script = "test-vms" if containers else "test-hosts"
        raise click.UsageError(f"run {', '.join(others)} with scripts/long/{script}")
    steps = steps or possible
    if (keep or attach) and len(select(steps)) > 1:
        raise click.UsageError("--keep and --attach need steps that run on the same guests")
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    mixed = any(map(choose_containers, select(steps)))
    for problem in find_problems(containers=containers or mixed):
        _unsupported(problem)
    for problem in find_problems(containers=containers):
        _unsupported(problem)
    try:
        namespaces = build_namespace_prefix()
    except OSError as error:
        _unsupported(f"cannot create namespaces and tap devices: {error}")
    os.umask(0o022)
    start_s = time.monotonic()
    if attach:
        _prepare(attach, steps, rebuild=False)
        pid = (attach / "pid").read_text()
        processes = f"--pid=/proc/{pid}/ns/pid_for_children"
        enter = ["nsenter", "--target", pid, "--net", "--mount", processes, "--wd"]
        code = _run([*enter, *_runner("attach", attach, steps)])
    else:
        shutil.rmtree(LOGS, ignore_errors=True)
        LOGS.mkdir(parents=True)
        for index, series in enumerate(select(steps)):
            with tempfile.TemporaryDirectory(prefix="coord-vm-") as name, ExitStack() as stack:
                directory = Path(name)
                numbers = NUMBERS if containers else choose_containers(series)
                (directory / "containers").write_text(" ".join(map(str, numbers)))
                if busy:
                    (directory / "busy").touch()
                if numbers:
                    stack.callback(remove_cgroups, directory.name)
                _prepare(directory, series, rebuild=rebuild and index == 0)
                runner = _runner("keep" if keep else "run", directory, series)
                if code := _run([*namespaces, *runner], pid_file=directory / "pid"):
                    break
    print(f"{'FAILED' if code else 'passed'} after {(time.monotonic() - start_s) / 60:.1f} min")
    sys.exit(code)


def _prepare(directory: Path, steps: tuple[str, ...], *, rebuild: bool) -> None:
    """Does everything that needs the package mirrors."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if rebuild:
            for entry in CACHE.glob("*-*"):
                shutil.rmtree(entry)
        try:
            if not (directory / "image").exists():
                (directory / "image").symlink_to(cached_image(CACHE))
            if {"upgrade", *(next(iter(series)) for series in SERIES)} & set(steps):
                print("making wheels ...", flush=True)
                releases.prepare_checkout(directory / "checkout", CACHE)
            if {"previous-release", "django"} & set(steps):
                releases.add_service_wheels(directory / "checkout")
            if {"upgrade", "deploy-upgrade", "previous-release"} & set(steps):
                releases.prepare_previous_release(directory / "previous", CACHE)
            if "previous-release" in steps:
                releases.add_service_wheels(directory / "previous")
            if "miniflux" in steps:
                miniflux.download(directory / "miniflux", CACHE)
        except subprocess.CalledProcessError as error:
            _unsupported(f"cannot build the image or the wheels:\n{error.output[-3000:]}")


def _runner(mode: str, directory: Path, steps: tuple[str, ...]) -> list[str]:
    return [sys.executable, "-u", "-m", "tools.vm.runner", mode, str(directory), *steps]


def _run(command: list[str], pid_file: Path | None = None) -> int:
    with subprocess.Popen(command) as process:
        try:
            if pid_file:
                pid_file.write_text(str(process.pid))
            return process.wait()
        finally:
            process.kill()


def _unsupported(problem: str) -> NoReturn:
    click.echo(f"test-vms: {problem}", err=True)
    sys.exit(UNSUPPORTED)


if __name__ == "__main__":
    main(prog_name="scripts/long/test-vms")
