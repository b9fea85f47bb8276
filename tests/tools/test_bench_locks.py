"""scripts/bench locks measures real uses, and notices holders that overlap."""

import pytest

from coord.errors import BrokenInvariant
from tools.bench.cases import locks
from tools.bench.cases.locks import Use
from tools.bench.publish.tables import TABLES

MS = 1_000_000
ALONE = [Use(0, n, *((10 * n + at) * MS for at in (0, 3, 3, 5))) for n in (1, 2)]


def held(process, token, from_ms, to_ms):
    return Use(process, token, 0, from_ms * MS, to_ms * MS, to_ms * MS)


def test_only_a_change_of_process_is_a_handover():
    found = locks.summarize(ALONE, [held(0, 1, 0, 1), held(0, 2, 50, 51), held(1, 3, 100, 101)])
    assert found == {"use_p50_ms": 5, "use_p99_ms": 5, "acquire_p50_ms": 3, "handovers_per_s": 10}


@pytest.mark.parametrize("second", [held(1, 2, 9, 20), held(1, 1, 11, 20)], ids=["time", "token"])
def test_an_overlap_fails_the_run(second):
    with pytest.raises(BrokenInvariant):
        locks.summarize(ALONE, [held(0, 1, 0, 10), second])


@pytest.mark.slow
async def test_a_short_run_fills_the_table(monkeypatch):
    monkeypatch.setattr(locks, "CONTENDERS", 2)
    results = await locks.measure(quick=True, peers="")
    assert results["coord"]["handovers_per_s"] > 0
    assert "/s" in TABLES["locks"]({"locks": {"results": results}})
