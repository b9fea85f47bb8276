"""The kit fails copies of the JavaScript example in which one rule is broken, and names it."""

import pytest

from tests.support.conformance import reports
from tools.conformance.clients import ROOT, install_javascript
from tools.conformance.rules import NOT_OBSERVABLE, RULES

pytestmark = pytest.mark.slow

RENEWAL = "session.deadline = Math.max(session.deadline, sent.at + session.lease)"
EXPIRY = "this._demote('the lease expired')"
BROKEN = {
    # Name: the rule, the scenario that shows it, and the replacements in the source.
    "a-timer-clears-a-flag": (
        "1",
        "frozen-member",
        {
            "&& now() < this.session.stopAt": "&& this.valid",
            RENEWAL: f"{RENEWAL}; this.valid = true; clearTimeout(this.expiry); "
            "this.expiry = setTimeout(() => { this.valid = false }, session.stopAt - now())",
        },
    ),
    "counts-from-receiving": (
        "2",
        "slow-ack",
        {"sent.at + session.lease": "now() + session.lease"},
    ),
    "retries-with-the-same-number": (
        "3",
        "partition",
        {"++session.sequence": "this.streams.attempts ? session.sequence : ++session.sequence"},
    ),
    "counts-from-opened": (
        "4",
        "slow-ack",
        {"this.deadline = 0": "this.deadline = now() + this.lease"},
    ),
    "waiting-renews": (
        "4",
        "expired-lease",
        {"this.streams.waiting(this.session)": "this.session.deadline = now() + 3000"},
    ),
    "revives-an-expired-term": ("5", "expired-lease", {EXPIRY: f"{EXPIRY}; this.givenUpTerm = 0n"}),
    "resumes-a-released-term": (
        "6",
        "next-term",
        {"this.highestTerm = this.givenUpTerm = term": "this.givenUpTerm = 0n"},
    ),
    "starts-while-stopping": (
        "6",
        "next-term",
        {"session.granted && !this.stopping": "session.granted"},
    ),
    "float-terms": (
        "8",
        "large-terms",
        {"this.roles.owned[0]?.term ?? 0": "Number(this.roles.owned[0]?.term ?? 0)"},
    ),
    "releases-early": ("9", "switchover", {"session.granted && !this.stopping": "session.granted"}),
    "closes-early": (
        "9",
        "sigterm",
        {
            "this._demote('leaving')": "this._demote('leaving'); "
            "this.streams.send({ close: { session_id: this.session.id } })"
        },
    ),
    "takes-old-roles": (
        "10",
        "outdated-messages",
        {"BigInt(roles.index) < BigInt(session.roles.index)": "false"},
    ),
    "takes-any-ack": ("10", "outdated-messages", {"isCurrent(ack)": "this.session"}),
    "names-no-cluster": ("11", "other-cluster", {"if (cluster?.uid)": "if (false)"}),
    "takes-any-header": (
        "11",
        "other-cluster",
        {"return seen.uid === this.own.uid": "return true"},
    ),
    "joins-either-cluster": (
        "11",
        "two-clusters",
        {"!found.every((one) => same(one, own))": "false"},
    ),
    "forgets-terms-with-the-session": (
        "12",
        "lower-term",
        {
            "this.request = this.closing = null": "this.request = this.closing = null; "
            "this.highestTerm = this.givenUpTerm = 0n"
        },
    ),
    "waits-for-stuck-work": ("13", "stuck-work", {"this._checkStop()": "{}"}),
    "waits-for-the-release-timeout-when-cut-off": (
        "13",
        "stuck-in-partition",
        {"if (now() >= Math.max(": "if (!this.expired.term && now() >= Math.max("},
    ),
    "stops-at-the-deadline": (
        "15",
        "partition",
        {"this.exitAt - this.stopMargin": "this.deadline"},
    ),
    "counts-request-ids": (
        "16",
        "duplicate-id",
        {"||= randomUUID()": "||= `${this.registration.group}-${this.n = (this.n ?? 0) + 1}`"},
    ),
    "stays-with-a-frozen-node": ("A2", "frozen-node", {"this._attempt(at, session)": "{}"}),
}
IN_CI = ("float-terms", "counts-request-ids")
"""No stall of the host can hide these."""


def patched(replacements):
    """The example's sources, by file name."""
    sources = {path.name: path.read_text() for path in (ROOT / "examples/javascript").glob("*.js")}
    for old, new in replacements.items():
        assert sum(source.count(old) for source in sources.values()) == 1, old
        sources = {name: source.replace(old, new) for name, source in sources.items()}
    return sources


@pytest.fixture(scope="module")
def example(tmp_path_factory):
    return install_javascript(tmp_path_factory.mktemp("javascript"))


def test_every_observable_safety_rule_has_a_broken_client():
    broken = {rule for rule, _, changes in BROKEN.values() if patched(changes) != patched({})}
    assert broken >= set(filter(str.isdigit, RULES)) - NOT_OBSERVABLE.keys()


@pytest.mark.needs("npm")
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in IN_CI else pytest.mark.extended) for name in BROKEN],
)
def test_a_broken_client_fails_its_rule(tmp_path, example, name):
    rule, scenario, replacements = BROKEN[name]
    copy = example.with_name(name)
    copy.mkdir()
    (copy / "node_modules").symlink_to(example / "node_modules")
    for file, source in patched(replacements).items():
        (copy / file).write_text(source)
    options = ["--busy-host"] if name in IN_CI else []
    [report] = reports(tmp_path, [scenario], *options, f"node {copy}/conformance.js")
    assert (report["passed"], report["rules"][rule]) == (False, "failed"), report["findings"]
