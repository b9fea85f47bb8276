"""Access to the private part of a member."""


def session_of(member):
    """The `MemberSession` of a `coord.Member` or a `coord.sync.Member`."""
    return member._Member__session
