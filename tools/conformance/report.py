"""Sums up the outcomes of one executable, as JSON and as text."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from tools.conformance.judge import Outcome
from tools.conformance.rules import NOT_OBSERVABLE, RULES
from tools.conformance.scenarios import SCENARIOS


def summarize(
    name: str, outcomes: Sequence[Outcome], repeated: Sequence[Outcome]
) -> dict[str, Any]:
    findings = _findings(outcomes)
    broken = {rule for finding in findings for rule in finding["rules"]}
    by_scenario = {s: [o for o in outcomes if o.scenario == s] for s in SCENARIOS}
    return {
        "executable": name,
        "passed": not findings,
        "rules": {
            rule: _verdict(
                rule in broken,
                [o for o in outcomes if o.supported and rule in SCENARIOS[o.scenario].rules],
            )
            for rule in RULES
        },
        "scenarios": {
            scenario: _verdict(any(run.findings for run in runs), runs)
            for scenario, runs in by_scenario.items()
            if runs
        },
        "jobs": sum(outcome.jobs for outcome in outcomes),
        "late_jobs": sum(outcome.late_jobs for outcome in outcomes),
        "overlaps": sum(outcome.overlaps for outcome in outcomes),
        "terms_lost": sum(outcome.terms_lost for outcome in outcomes),
        "longest_failover_ms": max(outcome.failover_ms for outcome in outcomes) or None,
        "findings": findings,
        "repeated": _findings(repeated),
    }


def as_text(summary: dict[str, Any]) -> Iterator[str]:
    yield f"{summary['executable']}: {'passed' if summary['passed'] else 'FAILED'}"
    for rule, verdict in summary["rules"].items():
        why = NOT_OBSERVABLE.get(rule, "its scenarios did not run to their end")
        note = f" ({why})" if verdict == "not observable" else ""
        yield f"  rule {rule:3}{verdict:16}{RULES[rule]}{note}"
    for verdict in ("passed", "failed", "not observable", "not supported"):
        if names := [name for name, found in summary["scenarios"].items() if found == verdict]:
            yield f"  scenarios {verdict}: {', '.join(names)}"
    yield f"  jobs after the deadline: {summary['late_jobs']} of {summary['jobs']}"
    yield f"  overlaps, other than of a frozen member: {summary['overlaps']}"
    yield f"  terms lost to one node's fault: {summary['terms_lost']}"
    if summary["longest_failover_ms"]:
        yield f"  longest failover: {summary['longest_failover_ms']} ms"
    for key, label in (("repeated", "repeated"), ("findings", "FAILED")):
        for finding in summary[key]:
            rules = "".join(f", rule {rule}" for rule in finding["rules"])
            yield f"  {label} {finding['scenario']}{rules}: {finding['text']} ({finding['logs']})"


def _findings(outcomes: Sequence[Outcome]) -> list[dict[str, Any]]:
    return [
        {"scenario": outcome.scenario, **asdict(finding), "logs": outcome.logs}
        for outcome in outcomes
        for finding in outcome.findings
    ]


def _verdict(failed: bool, runs: Sequence[Outcome]) -> str:
    if failed:
        return "failed"
    if not all(run.supported for run in runs):
        return "not supported"
    return "passed" if runs and all(run.complete for run in runs) else "not observable"
