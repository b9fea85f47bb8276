"""One round of the conformance kit for each of coord's clients, and executables that it refuses."""

import sys

import pytest

from tests.support.conformance import reports, run_kit
from tools.conformance.scenarios import SCENARIOS

pytestmark = pytest.mark.slow

NODE_FAULTS = [name for name, scenario in SCENARIOS.items() if scenario.node_fault]
OTHER_FAULTS = [name for name in SCENARIOS if name not in NODE_FAULTS]
NOT_IN_JAVASCRIPT = [name for name, scenario in SCENARIOS.items() if scenario.feature]
needs = pytest.mark.needs


@pytest.mark.parametrize(
    ("languages", "scenarios"),
    [
        pytest.param(["python"], OTHER_FAULTS, id="python"),
        pytest.param(
            ["javascript"],
            OTHER_FAULTS,
            id="javascript",
            marks=[needs("npm"), pytest.mark.extended],
        ),
        pytest.param(["go"], OTHER_FAULTS, id="go", marks=needs("go")),
        *(  # In parts, since the JVMs of all scenarios need over a minute of CPU time.
            pytest.param(
                ["java"], OTHER_FAULTS[part::3], id=f"java-{part}", marks=needs("javac", "maven")
            )
            for part in range(3)
        ),
        pytest.param(["node"], OTHER_FAULTS, id="node", marks=needs("npm")),
        pytest.param(
            ["python", "javascript", "go", "java", "node"],
            NODE_FAULTS,
            id="nodes",
            marks=needs("npm", "go", "javac", "maven"),
        ),
    ],
)
def test_the_clients_pass(tmp_path, languages, scenarios):
    for report in reports(tmp_path, scenarios, "--busy-host", *languages):
        assert report["findings"] == [], report["executable"]
        lacks = NOT_IN_JAVASCRIPT if report["executable"] == "javascript" else []
        expected = {name: "not supported" if name in lacks else "passed" for name in scenarios}
        assert report["scenarios"] == expected


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("./missing", "'./missing' is not an executable file"),
        *(
            pytest.param(*case, marks=pytest.mark.extended)
            for case in [
                ("sh -c 'echo no config >&2; exit 3'", "exited with status 3: no config"),
                ("echo hello", "printed 'hello', but a line on stdout must be"),
                ("echo supports lock", "but the features are"),
                ("echo start 1 1798754955", "but the time in milliseconds since 1970 is"),
            ]
        ),
    ],
)
def test_a_bad_executable_gets_an_error_and_no_report(tmp_path, command, error):
    done = run_kit(tmp_path, command)
    assert (done.returncode, done.stdout) == (2, "")
    assert error in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.extended
def test_a_client_may_name_the_exit_by_its_deadline(tmp_path):
    member = f"{sys.executable} -m tests.support.client.unary_member"
    command = f"sh -c 'echo supports exit-by-deadline; exec {member}'"
    [report] = reports(tmp_path, ["sigterm"], "--busy-host", command)
    assert report["scenarios"] == {"sigterm": "passed"}, report["findings"]


@pytest.mark.extended
def test_a_client_without_a_stream_passes_what_can_be_observed(tmp_path):
    passing = ("crash", "partition", "frozen-member", "switchover", "sigterm", "frozen-node")
    expected = dict.fromkeys(passing, "passed") | {"slow-ack": "not observable"}
    command = f"{sys.executable} -m tests.support.client.unary_member"
    [report] = reports(tmp_path, expected, "--busy-host", command)
    assert report["scenarios"] == expected, report["findings"]
    assert report["rules"]["2"] == "not observable"
