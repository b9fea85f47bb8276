"""A log that an earlier release has stored or replicated gives the same events and states."""

import contextlib
import hashlib
import inspect
import pickle
import subprocess
import sys
import unittest.mock

import pytest

from coord.core.levels import FAILSAFE_LEVEL
from coord.wire.commands import encode_command
from tests.support.core.random_logs import RandomLog
from tests.support.releases.cases import release_cases
from tests.support.releases.recordings import RELEASES

pytestmark = pytest.mark.slow

START = {"init_cluster": 2, "raise_level": 3, "put_group": 2}
MIXES = {
    "handovers": {"open": 6, "transfer": 8, "ask_release": 8, "renew": 2, "set_promotable": 3}
    | {"set_drain": 2, "put_group": 1, "refuse": 0.5, "remove_member": 0.5, "close": 1},
    "failsafe": {"open": 5, "transfer": 7, "report_failsafe": 12, "put_group": 2, "close": 1}
    | {"end_failsafe_wait": 0.5, "remove_member": 0.5, "ask_release": 1, "configure": 0.5}
    | {"delete_group": 0.1},
    "administration": {"open": 2, "transfer": 2, "close": 3, "put_group": 5, "configure": 5}
    | {"put_appointment": 2, "keep_appointment": 4, "drop_appointment": 1, "delete_group": 1}
    | dict.fromkeys(
        ["init_cluster", "raise_level", "set_pause", "set_drain", "add_audit_entry", "set_nodes"], 1
    ),
}
SMALL_LIMITS = {
    "coord.core.fsm.admin.GROUPS_MAX": 2,
    "coord.core.fsm.admin.DRILLS_KEPT": 2,
    "coord.core.fsm.configure.NAMES_AUDITED": 1,
    "coord.core.fsm.machine.REQUESTS_KEPT": 5,
    "coord.core.fsm.transaction.DEPARTED_KEPT": 1,
    "coord.core.fsm.transaction.MOVES_RECORDED": 1,
    "coord.core.fsm.transfers.SESSIONS_MAX": 3,
    "coord.core.failsafe.SUCCESSORS_MAX": 2,
    "coord.core.schedule.APPOINTMENTS_MAX": 2,
}


@contextlib.contextmanager
def limited(limits):
    with contextlib.ExitStack() as stack:
        for name, value in limits.items():
            stack.enter_context(unittest.mock.patch(name, value))
        yield


def outcomes(log, limits):
    """The events and the state after each entry. Runs in either release."""
    from coord.core.fsm.machine import apply, update_digest
    from coord.core.state import State
    from coord.wire.commands import decode_command
    from coord.wire.states import encode_state

    state, results = State(), []
    with limited(limits):
        for index, entry in enumerate(log, 1):
            events = apply(state, index, decode_command(entry))
            update_digest(state, entry, events)
            stored = encode_state(state) if index % 20 == 0 else b""
            results.append((repr(events), state.digest, hashlib.sha256(stored).hexdigest()))
    return results


def outcomes_in(package, runs):
    program = f"""
import contextlib, hashlib, os, pickle, sys, unittest.mock, coord
assert coord.__file__.startswith(os.getcwd())
{inspect.getsource(limited)}
{inspect.getsource(outcomes)}
pickle.dump([outcomes(*run) for run in pickle.load(sys.stdin.buffer)], sys.stdout.buffer)
"""
    command = [sys.executable, "-c", program]
    return pickle.loads(subprocess.check_output(command, input=pickle.dumps(runs), cwd=package))


@pytest.mark.parametrize("mix", MIXES)
@pytest.mark.parametrize("release", release_cases(r for r in RELEASES if r.level >= FAILSAFE_LEVEL))
def test_random_logs_have_the_same_effect_in_an_earlier_release(release, mix, tmp_path):
    logs, runs = [], []
    levels = [5] * 12 if mix == "failsafe" else [0, 3, 4, 5] * 3
    for seed, level in enumerate(levels + [release.level] * 6):
        log, limits = RandomLog(seed, level, mix == "failsafe"), {} if seed % 3 else SMALL_LIMITS
        with limited(limits):
            log.extend({"init_cluster": 1}, 1)
            log.extend(START, 8)
            log.extend(MIXES[mix], 151)
        logs.append(log.commands)
        runs.append(([encode_command(command) for command in log.commands], limits))
    for log, run, expected in zip(
        logs, runs, outcomes_in(release.unpack(tmp_path), runs), strict=True
    ):
        for command, ours, theirs in zip(log, outcomes(*run), expected, strict=True):
            assert ours == theirs, command
