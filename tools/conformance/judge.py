"""Finds the broken rules in the records of one group's processes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations

from tools.conformance.record import Finding, Record, Work

CLOCK_STEP_MS = 10
"""The protocol allows a clock with steps of this size."""


@dataclass
class Outcome:
    """The result of one scenario with one executable."""

    scenario: str
    findings: list[Finding] = field(default_factory=list)
    complete: bool = False
    """Whether the scenario ran to its end."""
    supported: bool = True
    """False if it was not run, because the executable lacks its feature."""
    jobs: int = 0
    late_jobs: int = 0
    overlaps: int = 0
    terms_lost: int = 0
    failover_ms: int = 0
    logs: str = ""


def judge(records: Sequence[Record], outcome: Outcome, late_job: tuple[str, ...]) -> None:
    """Adds to `outcome`. `late_job` has the rules that explain a job after the deadline, which
    depend on the fault."""
    for record in records:
        outcome.findings += record.findings
        for position, work in enumerate(record.works):
            outcome.jobs += len(work.jobs)
            who = f"{record.name}, under term {work.term},"
            for rule, text in _wrong_order(record, work, record.works[:position]):
                outcome.findings.append(Finding((rule,), f"{who} {text}"))
            if work.term not in record.grants:
                continue
            deadline = record.deadline(work.term)
            late = [job for job in work.jobs if job > deadline + CLOCK_STEP_MS]
            outcome.late_jobs += len(late)
            if not deadline:
                text = f"{who} started before any heartbeat was acknowledged"
                outcome.findings.append(Finding(("1", "4"), text))
            elif late:
                revived = any(at - 1 <= late[0] < end for at, end in record.renewals_of(work.term))
                text = f"{who} began a job {late[-1] - deadline:.0f} ms after its deadline"
                outcome.findings.append(Finding(("5",) if revived else late_job, text))
            elif work.end > deadline and not work.frozen:
                text = f"{who} still worked {work.end - deadline:.0f} ms after its deadline"
                outcome.findings.append(Finding(("15",), text, certain=False))

    works = [(record.name, work) for record in records for work in record.works if not work.frozen]
    for (name, work), (other_name, other) in combinations(works, 2):
        if (both := min(work.end, other.end) - max(work.start, other.start)) > 0:
            outcome.overlaps += 1
            text = f"the work of {name} overlapped with that of {other_name} for {both:.0f} ms"
            outcome.findings.append(Finding((), text, certain=False))


def _wrong_order(record: Record, work: Work, earlier: Sequence[Work]) -> Iterator[tuple[str, str]]:
    if work.term not in record.grants:
        rule = "8" if any(term > 2**53 for term in record.grants) else "1"
        yield rule, f"worked although its grants were {sorted(record.grants)}"
    if any(other.end > work.start for other in earlier):
        yield "6", "started before its previous work had stopped"
    if any(other.term > work.term for other in earlier):
        yield "12", "worked after it had held a higher term"
    messages = [("Released", at) for term, at in record.released.items() if term >= work.term]
    if closed := record.closed.get(record.session_of(work.term)):
        messages.append(("Close", closed))
    for message, at in messages:
        if work.start <= at < work.end:
            yield "9", f"sent {message} {work.end - at:.0f} ms before the work had stopped"
    if record.released.get(work.term, work.start) < work.start:
        yield "6", "started after it had released that term"
