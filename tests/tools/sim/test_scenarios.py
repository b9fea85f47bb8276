"""Each transcript in tests/tools/sim/scenarios matches what the simulator does.

After an intended change, run
`COORD_REWRITE_SCENARIOS=1 pytest tests/tools/sim/test_scenarios.py` and review the diff.
"""

import os
from pathlib import Path

import pytest

from tools.sim.scenario import replay

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))


@pytest.mark.slow
@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_the_transcript_matches(path: Path) -> None:
    expected = path.read_text()
    actual = replay(expected)
    if os.environ.get("COORD_REWRITE_SCENARIOS"):
        path.write_text(actual)
    else:
        assert actual == expected
    assert "VIOLATION" not in actual
