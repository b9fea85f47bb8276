"""The configurations in which the model is checked, and how Spin is run on one of them."""

import re
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

MODEL = Path(__file__).with_name("failsafe.pml")
MEMORY_MB = 6_000


@dataclass(frozen=True, slots=True)
class Check:
    name: str
    defines: str
    """The model's bounds, separated by spaces."""
    without: str = ""
    """The rule that is removed. Spin must then find two primaries."""


JOIN = "TERMS=3 JOINS=1"
RESTART = "TERMS=3 RESTARTS=1"
CLONE = "TERMS=3 JOINS=1 CLONE"
MODE_OFF = "TERMS=2 JOINS=1 TOGGLES=2"
RESTORE = "TERMS=2 JOINS=1 RESTORES=1"
# The limit is long enough for a primary to outlast the shortened wait.
STOP = "TERMS=2 JOINS=1 STOPS=1 LIMIT=5"
STOP_AND_REBOOT = f"{STOP} CLONE"
REPLACE = f"{STOP} CLONE EARLIER"
RETURN = "TERMS=2 JOINS=2 CLONE EARLIER"
CHECKS = (
    Check("failovers", "TERMS=3"),
    Check("restart", RESTART),
    Check("join", JOIN),
    Check("join-and-restart", "TERMS=2 JOINS=1 RESTARTS=1"),
    Check("removal", "TERMS=2 JOINS=1 REMOVALS=1"),
    Check("clone", CLONE),
    Check("mode-off", MODE_OFF),
    Check("restore", RESTORE),
    Check("stop", STOP),
    Check("stop-and-reboot", STOP_AND_REBOOT),
    Check("replace-standby", REPLACE),
    Check("replace-primary", f"{REPLACE} FIRST=1"),
    Check("replace-and-return", RETURN),
    Check("no-waiting", "TERMS=2", "WAITING"),
    Check("no-unanimity", JOIN, "UNANIMITY"),
    Check("no-limit", JOIN, "LIMIT"),
    Check("no-final-deadline", RESTART, "FINAL_DEADLINE"),
    Check("no-restart-wait", RESTART, "RESTART_WAIT"),
    Check("no-confirmation", JOIN, "CONFIRMATION"),
    Check("no-ack-delay", JOIN, "ACK_DELAY"),
    Check("no-former-check", JOIN, "FORMER_CHECK"),
    Check("no-fence-delay", JOIN, "FENCE_DELAY"),
    Check("no-confirmed-reporter", JOIN, "CONFIRMED_REPORTER"),
    Check("no-incarnations", CLONE, "INCARNATIONS"),
    Check("no-off-confirmation", MODE_OFF, "OFF_CONFIRMATION"),
    Check("no-restore-wait", RESTORE, "RESTORE_WAIT"),
    Check("no-stop-proof", STOP_AND_REBOOT, "STOP_PROOF"),
    Check("no-stop-wait", STOP_AND_REBOOT, "STOP_WAIT"),
    Check("no-stop-confirmation", STOP, "STOP_CONFIRMATION"),
    Check("no-entry-at-expiry", REPLACE, "ENTRY_AT_EXPIRY"),
    Check("no-present-entry", RETURN, "PRESENT_ENTRY"),
    Check("no-every-name", RETURN, "EVERY_NAME"),
    Check("no-every-stop", REPLACE, "EVERY_STOP"),
    Check("no-name-check", RETURN, "NAME_CHECK"),
    Check("no-claim-wait", REPLACE, "CLAIM_WAIT"),
)


@dataclass(frozen=True, slots=True)
class Result:
    two_primaries: bool
    states: int


class SpinError(Exception):
    """Spin gave no verdict."""


def run_check(check: Check) -> Result:
    """Searches all states, or until the first violation. Raises SpinError."""
    defines = [*check.defines.split(), *([f"WITHOUT_{check.without}"] if check.without else [])]
    options = ("-O1", "-w", "-DSAFETY", "-DNOREDUCE", "-DBFS", f"-DMEMLIM={MEMORY_MB}")
    with tempfile.TemporaryDirectory(prefix="coord-model-") as folder:
        _run(folder, "spin", "-a", *(f"-D{define}" for define in defines), str(MODEL))
        _run(folder, "gcc", *options, "-o", "pan", "pan.c")
        output = _run(folder, "./pan", "-w25")
    states = re.search(r"([\d.e+]+) states, stored", output)
    violated = re.search(r"assertion violated .*running", output) is not None
    complete = "errors: 0" in output and "Search not completed" not in output
    if states is None or not (violated or complete):
        raise SpinError(output)
    return Result(violated, int(float(states[1])))


def _run(folder: str, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, text=True, capture_output=True, check=False)
    if done.returncode:
        raise SpinError(f"{command[0]} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
