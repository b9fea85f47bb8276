"""scripts/chaos: what it finds out, how it judges, and what it says where it can do neither."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools.chaos import agents
from tools.chaos.checker import (
    SLACK_MS,
    STALLS_COUNT,
    ProgramRun,
    Span,
    Stall,
    outages,
    program_overlaps,
    program_steps_back,
    steps_back,
    vacancies,
)
from tools.chaos.log_pipe import LogPipe
from tools.harness.ownership import Claim

ROOT = Path(__file__).parent.parent.parent
MS = 1_000_000
BOUND_MS = 1000
CLEAN, VIOLATION, OUTAGE, NOTHING_PROVED = range(4)
AGENT = Path(sys.executable).with_name("coord-agent")


def chaos(*options: str, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tools.chaos", *options],
        env={**os.environ, **variables},
        cwd=ROOT,
        capture_output=True,
        text=True,
    )


def campaign(*options):
    done = chaos("--json", *options)
    if "this system lets it make none" in done.stderr:
        pytest.skip(done.stderr)
    return done


def faulty_campaign(tmp_path, script, *options):
    """Inject one fault, with a shell script in the place of coord-agent."""
    agent = tmp_path / "agent"
    agent.write_text(f"#!/bin/sh\n{script}\n")
    agent.chmod(0o755)
    done = campaign("--minutes=0.005", f"--agent={agent}", *options)
    if kept := re.search(r"logs are in (.+)", done.stderr):
        shutil.rmtree(kept[1])
    return done


def test_half_a_minute_of_chaos_breaks_no_promise() -> None:
    done = campaign("--minutes=0.5")
    assert done.returncode == CLEAN, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["faults"] > 0
    assert found["payments"] > 0
    assert found["program_runs"] > 0
    assert (found["overlaps"], found["lost"], found["duplicated"], found["terms_back"]) == (0,) * 4


def test_a_program_that_escapes_its_agent_is_a_violation(tmp_path):
    script = f'(shift 3; COORD_MEMBER=stray COORD_TERM=0 "$@") &\nexec {AGENT} "$@"'
    done = faulty_campaign(tmp_path, script, "--only=names gone")
    assert done.returncode == VIOLATION, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["overlaps"] == found["program_overlaps"] > 0


def test_old_output_does_not_count_as_a_running_program(tmp_path, monkeypatch):
    monkeypatch.setattr(agents, "TIMEOUT_S", 0.3)
    programs = agents.Programs(tmp_path / "programs")
    (programs.directory / "a.10").write_text("1 10 20\n1 10 30\n")
    (programs.directory / "b.40").touch()
    assert programs.runs() == [ProgramRun("a", 1, 10, 30)]
    with pytest.raises(TimeoutError, match="no program ran"):
        asyncio.run(programs.primary())


def test_programs_overlap_even_on_one_host_and_under_one_term():
    first = ProgramRun("a", 1, 0, 50)
    assert not program_overlaps([ProgramRun("b", 2, 51, 60), first])
    found = program_overlaps([ProgramRun("b", 2, 40, 60), ProgramRun("a", 1, 10, 20), first])
    assert [overlap.span for overlap in found] == [(10, 20), (40, 50)]


@pytest.mark.parametrize(
    ("member", "term", "steps"), [("a", 2, 0), ("b", 3, 0), ("b", 2, 1), ("a", 1, 1)]
)
def test_only_a_restart_in_place_keeps_the_term(member, term, steps):
    assert program_steps_back([ProgramRun(member, term, 2, 3), ProgramRun("a", 2, 0, 1)]) == steps


def test_a_blocked_log_accepts_nothing_and_loses_nothing(tmp_path):
    log = tmp_path / "host.log"
    log.touch()

    async def scenario():
        pipe = LogPipe(log)
        writer = os.open(log.with_suffix(".pipe"), os.O_WRONLY | os.O_NONBLOCK)
        os.write(writer, b"before ")
        with pipe.blocked():
            echo = await asyncio.create_subprocess_exec(*pipe.redirect, "echo", "after")
            with pytest.raises(BlockingIOError):
                os.write(writer, b"x")
        os.close(writer)
        await echo.wait()
        while b"after" not in log.read_bytes():  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    asyncio.run(asyncio.wait_for(scenario(), 30))
    assert log.read_text() == "before after\n"


def test_faults_are_selected_by_name_pattern_and_target():
    done = chaos("--list", "--json", "--only=killed,guardian *", "--skip=members", "--skip=* off")
    assert json.loads(done.stdout) == {
        "nodes": ["killed"],
        "members": [],
        "agents": ["guardian frozen", "guardian killed"],
    }


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--only=kiled"], 'no fault matches "kiled"'),
        (["--only=agents", "--no-agents"], "no fault is left"),
    ],
)
def test_a_selection_without_faults_proves_nothing(options, message):
    done = chaos(*options)
    assert done.returncode == NOTHING_PROVED
    assert message in done.stderr


def test_where_no_hosts_can_be_made_it_says_so_and_claims_nothing(tmp_path: Path) -> None:
    done = chaos("--json", PATH=str(tmp_path))
    assert done.returncode == NOTHING_PROVED
    assert "Nothing was run, so nothing is claimed" in done.stderr
    assert not done.stdout


def claim(term: int, from_ms: int, to_ms: int) -> Claim:
    return Claim(term, from_ms * MS, to_ms * MS)


def span(from_ms: int, to_ms: int) -> Span:
    return Span(from_ms * MS, to_ms * MS)


def too_long(
    to_ms: int, *, blows: tuple[int, ...] = (), excuse: Span | None = None, late_ms: float = 0
) -> bool:
    """Whether it is, when nobody was primary from 0 on."""
    found = outages(
        [span(0, to_ms)],
        [blow * MS for blow in blows],
        [excuse] if excuse else [],
        [Stall(MS, late_ms)],
        BOUND_MS,
    )
    return any(outage.too_long for outage in found)


def test_nobody_is_primary_between_claims_and_after_the_last() -> None:
    members = [[claim(1, 0, 30), claim(3, 60, 70)], [claim(2, 40, 50)]]
    assert vacancies(members, span(10, 90)) == [span(30, 40), span(50, 60), span(70, 90)]


def test_an_outage_is_too_long_beyond_the_bound_and_what_the_machine_takes() -> None:
    allowed_ms = BOUND_MS + SLACK_MS
    assert not too_long(allowed_ms)
    assert too_long(allowed_ms + 1)
    assert not too_long(allowed_ms + STALLS_COUNT * 5, late_ms=5)


def test_every_blow_starts_the_bound_anew() -> None:
    allowed_ms = BOUND_MS + SLACK_MS
    assert not too_long(2 * allowed_ms, blows=(allowed_ms,))
    assert too_long(2 * allowed_ms, blows=(allowed_ms // 2,))


def test_an_excuse_stops_the_bound_and_no_longer_than_it_lasts() -> None:
    allowed_ms = BOUND_MS + SLACK_MS
    assert not too_long(3 * allowed_ms, excuse=span(0, 2 * allowed_ms))
    assert too_long(3 * allowed_ms, excuse=span(0, allowed_ms))


def test_a_term_that_comes_again_or_goes_back_is_found() -> None:
    assert steps_back([[claim(1, 0, 1), claim(3, 4, 5)], [claim(2, 2, 3)]], [1, 1, 2, 3]) == 0
    assert steps_back([[claim(1, 0, 1)], [claim(1, 2, 3)]], []) == 1
    assert steps_back([], [1, 2, 1]) == 1
