"""The configurations in which the models are checked, and how Spin is run on one of them."""

import re
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

MEMORY_MB = 6_000


@dataclass(frozen=True, slots=True)
class Check:
    name: str
    defines: str
    """The model's bounds, separated by spaces."""
    without: str = ""
    """The rule that is removed. Spin must then find two primaries."""
    model: str = "failsafe"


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
FAILSAFE = (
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


def _vouching(name: str, defines: str, rules: str = "") -> Iterator[Check]:
    """A configuration with all rules, and then without each of `rules`."""
    yield Check(f"vouching-{name}", defines, model="vouching")
    for rule in rules.split():
        yield Check(f"vouching-no-{rule.lower().replace('_', '-')}", defines, rule, "vouching")


VOUCHING = (
    *_vouching(
        "expiry",
        "EVENTS=RENEW",
        "VOUCH_MAJORITY CONSENT_MAJORITY CONSENT_INDEX VOUCH_WAIT COMPARISON",
    ),
    *_vouching("late-request", "EVENTS=RENEW+BEHIND LEASE=3 ENTRIES=3", "OWN_ARRIVAL"),
    *_vouching("five-nodes", "EVENTS=0 N=5 ENTRIES=3"),
    *_vouching("new-leader", "EVENTS=RENEW+TRUNCATE", "ASKER_APPLIED"),
    *_vouching("restart", "EVENTS=RENEW+RESTART", "START_INDEX START_WAIT CONSENT_APPLIED"),
    *_vouching("damage", "EVENTS=RENEW+DAMAGE+SNAPSHOT ENTRIES=3", "ABSTENTION"),
    *_vouching("forced", "EVENTS=FORCE+SNAPSHOT", "LIVE_SESSION LOG_SCAN SNAPSHOT_CHECK"),
    *_vouching("claim", "EVENTS=RENEW+CLAIM ENTRIES=3", "FIRST_RENEWAL"),
    *_vouching("upgrade", "EVENTS=RENEW+LEVEL", "LEVEL_INDEX"),
    *_vouching("restore", "EVENTS=RENEW+RESTORE LEASE=2 ENTRIES=3", "RESTORE_LIMIT"),
    *_vouching("grow", "EVENTS=ROSTER GROW ENTRIES=5", "SAME_VOTERS PRESENT_CONSENT"),
    *_vouching("shrink", "EVENTS=ROSTER+TRUNCATE ENTRIES=5", "ROSTER_WAIT"),
)
CHECKS = FAILSAFE + VOUCHING


@dataclass(frozen=True, slots=True)
class Result:
    two_primaries: bool
    states: int


class SpinError(Exception):
    """Spin gave no verdict."""


def run_check(check: Check) -> Result:
    """Searches all states, or until the first violation. Raises SpinError."""
    model, defines = Path(__file__).with_name(f"{check.model}.pml"), check.defines.split()
    if check.without:
        # One model tests for the rule in the preprocessor, the other in expressions.
        defines += [f"WITHOUT_{check.without}", f"WITHOUT={check.without}"]
    options = ["-w", "-DSAFETY", "-DNOREDUCE", f"-DMEMLIM={MEMORY_MB}"]
    if check.model == "failsafe":
        options += ["-O1", "-DBFS"]  # Spin refuses BFS for a model with hidden variables.
    elif not check.without:
        options.append("-O1")  # A violation is found in less time than optimizing takes.
    with tempfile.TemporaryDirectory(prefix="coord-model-") as folder:
        _run(folder, "spin", "-a", *(f"-D{define}" for define in defines), str(model))
        _run(folder, "gcc", *options, "-o", "pan", "pan.c")
        output = _run(folder, "./pan", "-w25")
    states = re.search(r"([\d.e+]+) states, stored", output)
    violated = re.search(r"assertion violated .*running", output) is not None
    complete = "errors: 0" in output and not re.search("Search not completed|too small", output)
    if states is None or not (violated or complete):
        raise SpinError(output)
    return Result(violated, int(float(states[1])))


def _run(folder: str, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, text=True, capture_output=True, check=False)
    if done.returncode:
        raise SpinError(f"{command[0]} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
