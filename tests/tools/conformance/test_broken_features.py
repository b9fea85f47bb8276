"""Each scenario of an optional feature fails a client that names the feature and has it wrong."""

import shutil
import sys

import pytest

from tests.support.conformance import reports
from tests.support.releases.recordings import RELEASES
from tools.conformance.clients import ROOT, build_go
from tools.conformance.scenarios import SCENARIOS

pytestmark = pytest.mark.slow

PYTHON = ROOT / "tools/conformance/python_member.py"
GO = ROOT / "sdk/go/internal/conformance/main.go"
[RELEASE] = [release for release in RELEASES if release.commit == "916a991"]
"""The Python clients use its SDK, whose locks forget their cluster and run on after a holder."""

WORKS_WHILE_WAITING = {
    "def use_lock(outer_stop: threading.Event) -> None:": """def use_lock(outer_stop):
    if env["COORD_MEMBER"] == "b":
        threading.Thread(target=work, args=(0, lambda: False, outer_stop)).start()"""
}
UNDECLARED_IDS = {
    "env = os.environ": """env = os.environ
coord.Member._describe_process = lambda _: f"process {os.getpid()}, not of Python"
"""
}
WAITS_FOR_THE_NODES = {"log.Print(err)": "time.Sleep(1500 * time.Millisecond)"}
BROKEN = {
    # Scenario: the executable, the replacements in its source, and a part of the finding.
    "replaced-nodes": (PYTHON, {"tls=tls": "discover=False"}, "the third was stopped"),
    "lock-exclusion": (PYTHON, WORKS_WHILE_WAITING, "overlapped"),
    "lock-cancelled": (
        PYTHON,
        {'{"timeout_ms"': '{"track_work": False, "timeout_ms"'},
        "before the work had stopped",
    ),
    "lock-lost-answer": (PYTHON, UNDECLARED_IDS, "did not recover term"),
    "lock-in-member": (GO, WAITS_FOR_THE_NODES, "exited with status 70"),
    "lock-in-lock": (GO, WAITS_FOR_THE_NODES, "exited with status 70"),
    "lock-later-holder": (PYTHON, {}, "still worked"),
    "lock-other-cluster": (PYTHON, {}, "served by another cluster"),
}


def patched(path, replacements):
    source = path.read_text()
    for old, new in replacements.items():
        assert source.count(old) == 1, old
        source = source.replace(old, new)
    return source


def test_every_optional_scenario_has_a_broken_client():
    broken = {name for name, (path, changes, _) in BROKEN.items() if patched(path, changes)}
    assert broken == {name for name, scenario in SCENARIOS.items() if scenario.feature}


@pytest.mark.extended
@pytest.mark.needs("go")
@pytest.mark.parametrize("scenario", BROKEN)
def test_a_broken_client_fails_its_scenario(tmp_path, scenario):
    path, replacements, text = BROKEN[scenario]
    source = patched(path, replacements)
    if path == GO:
        sdk = shutil.copytree(ROOT / "sdk/go", tmp_path / "sdk")
        (sdk / "internal/conformance/main.go").write_text(source)
        command = build_go(sdk, tmp_path)
    else:
        (tmp_path / "member.py").write_text(source)
        command = f"env PYTHONPATH={RELEASE.installed} {sys.executable} {tmp_path}/member.py"
    [report] = reports(tmp_path, [scenario], command)
    assert any(text in finding["text"] for finding in report["findings"]), report["findings"]
