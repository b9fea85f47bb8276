"""Completes a hand-written response with what a node derives."""

from coord.wire.conditions import assess_cluster, assess_group, staleness_of
from coord.wire.warnings import add_warnings, warnings_of


def complete(status):
    """Gives a GetStatusResponse the conditions and the warnings' details that it lacks."""
    members = [member for group in status.groups for member in group.members]
    for source in (status, *status.groups, *members):
        warnings = list(warnings_of(source))
        del source.warnings[:], source.warning_details[:]
        add_warnings(source, warnings)
    for group in status.groups:
        if not group.condition:
            group.condition, group.summary = assess_group(group, staleness_of(status))
    status.condition = status.condition or assess_cluster(status)
    return status
