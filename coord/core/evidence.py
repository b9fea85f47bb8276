"""Words a transition's evidence for people.

The stored text does not say which member it is about. It is replicated state, and programs read it
in the API, so the name is added only for display.
"""

from collections.abc import Iterable

_OPENINGS = {
    "no heartbeat for ": "{} sent no heartbeat for ",
    "the member left": "{} left",
    "the witness on its host saw ": "the witness on the host of {} saw ",
    "an operator asserted that the owner ": "an operator asserted that {} ",
}


def name_old_owner(evidence: str, old_owners: Iterable[str]) -> str:
    """Returns the evidence with the member that lost the slots as its subject."""
    names = set(old_owners) - {""}
    subject = names.pop() if len(names) == 1 else "a previous owner"
    for stored, shown in _OPENINGS.items():
        if evidence.startswith(stored):
            return shown.format(subject) + evidence.removeprefix(stored)
    return evidence
