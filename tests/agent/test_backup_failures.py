"""How soon a failed step of a backup is repeated, and when it is a warning."""

from coord.agent.backups.rules import Failures


def test_the_delay_doubles_and_the_third_failure_is_a_warning():
    failures = Failures()
    for delay_s, warns in ((30, False), (60, False), (120, True)):
        failures.add("locked", 0, 1)
        assert (failures.retry_at_s, failures.need_warning(1)) == (1 + delay_s, warns)
