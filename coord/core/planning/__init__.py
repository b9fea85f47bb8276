"""The leader's decisions: which slots move, when, and to which member.

Start at `planner`. It reads a `view.LeaderView`, finds successors with `assignment` (which uses
`ranking` and `placement`) and plans handovers from live owners with `moves`. `requests` validates
an operator's switchover or failover, and `explain` describes the decisions. Nothing here changes
the state: the results are commands to propose.
"""
