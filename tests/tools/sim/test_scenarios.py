"""Each transcript in tests/tools/sim/scenarios matches what the simulator does.

After an intended change, run
`COORD_REWRITE_SCENARIOS=1 pytest tests/tools/sim/test_scenarios.py` and review the diff.
"""

import os
from pathlib import Path

import pytest

from tools.sim.scenario import Scenario, replay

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


@pytest.mark.parametrize(
    ("former", "current"),
    [
        ("cut n1 from everybody", "isolate n1"),
        ("mend the network", "heal the network"),
        ("start a1 once more", "start a duplicate of a1"),
        ("the disk of n1 needs 2 s", "set the sync time of n1 to 2 s"),
        ("make room on the disk of n1", "free the disk of n1"),
        ("exchange the disk of n1", "empty the disk of n1"),
        ("record what n1 hears", "record messages to n1"),
        ("let n1 hear it once more", "replay messages to n1"),
        ("set the clock of n1 by -5 s", "step the clock of n1 by -5 s"),
    ],
)
def test_a_former_command_still_works(former: str, current: str) -> None:
    def run(command: str) -> list[str]:
        scenario = Scenario()
        scenario.do("a cluster of 3 nodes and 2 members, lease 2 s")
        output = scenario.do(command)
        scenario.sim.world.close()
        return output

    assert run(former) == run(current)
