"""Each scenario of an optional feature fails a copy of the Go SDK that has the feature wrong."""

import shutil

import pytest

from tests.support.conformance import reports
from tools.conformance.clients import ROOT, build_go
from tools.conformance.scenarios import SCENARIOS

pytestmark = pytest.mark.slow

SDK = ROOT / "sdk/go"
MAIN = "internal/conformance/main.go"
WORKS_WHILE_WAITING = """if os.Getenv("COORD_MEMBER") == "b" {
    fmt.Println("start 0", time.Now().UnixMilli())
}
switch mode {"""
WAITS_FOR_THE_NODES = (MAIN, "log.Print(err)", "time.Sleep(1500 * time.Millisecond)")
BROKEN = {
    # Scenario: a file, a text in it, its replacement, and a part of the finding.
    "replaced-nodes": ("client.go", "!config.OnlyEndpoints", "false", "the third was stopped"),
    "lock-exclusion": (MAIN, "switch mode {", WORKS_WHILE_WAITING, "overlapped"),
    "lock-cancelled": (
        MAIN,
        "return work(ctx, grant)",
        "go work(ctx, grant); <-ctx.Done(); return nil",
        "before the work had stopped",
    ),
    "lock-lost-answer": (
        "session.go",
        "c.config.HostClock, true",
        "c.config.HostClock, false",
        "did not recover term",
    ),
    "lock-in-member": (*WAITS_FOR_THE_NODES, "exited with status 70"),
    "lock-in-lock": (*WAITS_FOR_THE_NODES, "exited with status 70"),
    "lock-stuck": ("worker.go", "s.exit(out.Overdue)", "", "still worked"),
    "lock-other-cluster": (
        "lock.go",
        "var random [4]byte",
        "c.cluster.identity = identity{}; var random [4]byte",
        "served by another cluster",
    ),
}


def patched(file, old, new):
    source = (SDK / file).read_text()
    assert source.count(old) == 1, old
    return source.replace(old, new)


def test_every_optional_scenario_has_a_broken_client():
    broken = {name for name, (*change, _) in BROKEN.items() if patched(*change)}
    assert broken == {name for name, scenario in SCENARIOS.items() if scenario.feature}


@pytest.mark.extended
@pytest.mark.needs("go")
@pytest.mark.parametrize("scenario", BROKEN)
def test_a_broken_client_fails_its_scenario(tmp_path, scenario):
    file, old, new, text = BROKEN[scenario]
    sdk = shutil.copytree(SDK, tmp_path / "sdk")
    (sdk / file).write_text(patched(file, old, new))
    [report] = reports(tmp_path, [scenario], build_go(sdk, tmp_path))
    assert any(text in finding["text"] for finding in report["findings"]), report["findings"]
