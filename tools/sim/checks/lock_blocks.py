"""A block that may run on under a lock, as after an outage, has had its slot to itself."""

from tools.sim.checks.safety import SafetyChecker
from tools.sim.cluster.member import SimMember


def check_kept_slots(checker: SafetyChecker, member: SimMember) -> None:
    """Call it whenever the member has run, because only then can an overlap begin."""

    def slots(one: SimMember) -> set[int]:
        terms = one.primary_terms() | one.kept_terms()
        is_dead = checker.failsafe.is_declared_dead
        return {slot for slot, term in terms.items() if not is_dead(one.group, term)}

    if checker.excess_drift or not (own := slots(member)):
        return
    if member._block and member._block.continues_after_another():
        checker.fail(f"{member.key} runs on after another holder of its slot")
    for other in checker.members:
        if other is not member and other.group == member.group and other._block:
            other._block.note_other_holder(member.primary_terms())
        if other is not member and other.group == member.group and own & slots(other):
            checker.fail(f"{member.key} and {other.name} both keep the same slot")
