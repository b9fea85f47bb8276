"""Nodes of different releases apply one log, so they must compute the same events and states."""

import inspect
import pickle
import subprocess
import sys

import pytest

from coord.core.state import FAILSAFE_LEVEL
from coord.wire.commands import encode_command
from tests.core.fsm.random_logs import RandomLog
from tests.releases.recordings import RELEASES

START = {"found": 2, "raise_level": 3, "put_group": 2}
MIXES = {
    "handovers": {"open": 6, "transfer": 8, "ask_release": 8, "renew": 2, "set_heirs": 3}
    | {"set_drain": 2, "put_group": 1, "refuse": 0.5, "remove_member": 0.5, "close": 1},
    "failsafe": {"open": 5, "transfer": 7, "report_failsafe": 12, "put_group": 2, "close": 1}
    | {"end_failsafe_wait": 0.5, "remove_member": 0.5, "ask_release": 1, "configure": 0.5}
    | {"delete_group": 0.1},
    "administration": {"open": 2, "transfer": 2, "close": 3, "put_group": 5, "configure": 5}
    | {"put_appointment": 2, "keep_appointment": 4, "drop_appointment": 1, "delete_group": 1}
    | dict.fromkeys(["found", "raise_level", "set_pause", "set_drain", "note", "set_nodes"], 1),
}


def outcomes(log):
    """The events and the state after each entry. Runs in either release."""
    from coord.core.fsm.machine import apply, update_digest
    from coord.core.state import State
    from coord.wire.commands import decode_command
    from coord.wire.states import encode_state

    state, results = State(), []
    for index, entry in enumerate(log, 1):
        events = apply(state, index, decode_command(entry))
        update_digest(state, entry, events)
        results.append((repr(events), encode_state(state) if index % 10 == 0 else b""))
    return results


def outcomes_in(package, logs):
    program = f"import coord, os, pickle, sys\n{inspect.getsource(outcomes)}\n"
    program += "assert coord.__file__.startswith(os.getcwd())\n"
    program += "pickle.dump([outcomes(log) for log in pickle.load(sys.stdin.buffer)], "
    program += "sys.stdout.buffer)"
    command = [sys.executable, "-c", program]
    return pickle.loads(subprocess.check_output(command, input=pickle.dumps(logs), cwd=package))


@pytest.mark.parametrize("mix", MIXES)
@pytest.mark.parametrize(
    "release", [r for r in RELEASES if r.level >= FAILSAFE_LEVEL], ids=lambda r: r.commit
)
def test_random_logs_have_the_same_effect_in_an_earlier_release(release, mix, tmp_path):
    logs = []
    for seed, level in enumerate([5] * 12 if mix == "failsafe" else [0, 3, 4, 5] * 3):
        logs.append(RandomLog(seed, level, failsafe=mix == "failsafe"))
        logs[-1].extend({"found": 1}, 1)
        logs[-1].extend(START, 8)
        logs[-1].extend(MIXES[mix], 151)
    encoded = [[encode_command(command) for command in log.commands] for log in logs]
    for log, entries, expected in zip(
        logs, encoded, outcomes_in(release.unpack(tmp_path), encoded), strict=True
    ):
        for command, ours, theirs in zip(log.commands, outcomes(entries), expected, strict=True):
            assert ours == theirs, command
