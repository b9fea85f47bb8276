"""The examples and recipes of the previous release run with this SDK.

Only the nodes' addresses are replaced. tests/fencing/test_recipes.py runs the fencing guide.
"""

import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from queue import SimpleQueue

import pytest

import coord.testing
from tests.support.releases.programs import read_programs
from tests.support.releases.recordings import PREVIOUS
from tests.support.releases.scenarios import GROUPS, SCENARIOS, Host

pytestmark = pytest.mark.slow

CLUSTERS = 3
"""Most programs name the same group, so a cluster serves one of them at a time."""
BATCH = 9
"""The programs that one test waits for. All together would come near its time limit."""
PROGRAMS = {files[0]: files for files in SCENARIOS}


@pytest.fixture(scope="module")
def outcome(request, tmp_path_factory):
    """Runs a program side by side with the next selected ones. All have ended when it returns,
    because they copy `os.environ`, which pytest changes between tests."""
    idle, outcomes = SimpleQueue(), {}

    def run(files, folder):
        cluster = idle.get()
        try:
            with Host(folder, cluster.endpoints) as host:
                for name, source in read_programs(PREVIOUS).items():
                    host.write(name, source)
                SCENARIOS[files](host, files[0])
        finally:
            idle.put(cluster)

    def outcome(program):
        if program not in outcomes:
            with ThreadPoolExecutor(CLUSTERS) as pool:
                for one in selected[selected.index(program) :][:BATCH]:
                    folder = tmp_path_factory.mktemp("released")
                    outcomes[one] = pool.submit(run, PROGRAMS[one], folder)
        return outcomes[program]

    selected = [
        item.callspec.params["program"]
        for item in request.session.items
        if getattr(item, "function", None) is test_a_released_program_works
    ]
    settings = "".join(f'[[group]]\nname = "{group}"\nlease = "30s"\n' for group in GROUPS)
    with ExitStack() as stack:
        # A shell's background job ignores SIGINT, and the programs would inherit that.
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, previous)
        for _ in selected[:CLUSTERS]:
            cluster = coord.testing.Cluster(nodes=1, groups=[], settings=settings)
            idle.put(stack.enter_context(cluster))
        yield outcome


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_released_program_works(program, outcome):
    outcome(program).result()


def test_every_program_that_uses_the_sdk_has_a_scenario():
    covered = {name for files in SCENARIOS for name in files}
    for name, source in read_programs(PREVIOUS).items():
        uses_sdk = re.search(r"^(import|from) coord\b", source, re.M)
        # These start nodes and the programs above through modules that are not public.
        launcher = re.search(r"^from (coord\.daemon|tools|stage)\b", source, re.M)
        if not name.startswith("examples/") or (uses_sdk and not launcher):
            assert name in covered or name.startswith("fencing-")
