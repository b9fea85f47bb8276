"""The member's side of failsafe mode: a primary continues without the nodes while every possible
successor promises not to take over.

`tracker` has the rules, without I/O. `member/failsafe_runner.py` connects them to the gRPC links
between members, which are in `transport/failsafe_links.py`.

`incarnation` decides which process counts as the same successor after a restart.
`addresses` and `certificate` give a member its end of the links. `messages` converts to and from
protobuf, and `handoff` to and from the state that an agent leaves for the next.
"""
