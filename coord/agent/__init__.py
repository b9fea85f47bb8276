"""coord-agent: runs any program as a group member, and reports the exit of local members.

The agent solves two problems that only the member's own host can solve. Most programs have no
coord support, yet need at most one primary. And a remote node cannot distinguish a dead process
from a network partition, so it has to wait for the lease to expire, whereas the local kernel knows.

Supervision. The session belongs to the agent, so a crashed program restarts under the same term;
the role moves only if restarts do not help. The safety rule is that every process that works under
a lease is dead BEFORE the lease expires. The agent alone cannot ensure this, because it may freeze
or crash. A member's processes therefore run under a small separate process, the guardian, which
kills them at a deadline shortly before the lease expires.

Handoff. Programs survive a crash or an upgrade of the agent. A third process, the parent, starts a
new agent, and the guardian hands it the session and the running program. The lease is not renewed
in between, so the handoff must finish before the program has to stop; otherwise the guardian stops
the program and reports its exit. Two agents never use one session: the new agent gets it only
after the kernel has confirmed the old one's exit, and never while a slot is being released.

Witness. A witness is a local process that reports a member's death; it is not a Raft voter. A
member registers with the agent on its host and names it when it opens its session. The agent's
report is a log entry that ends the session, so its slots move at once, whatever the lease. A report
requires both of the following:

1. The kernel confirms the exit: the pidfds of ALL processes that hold the session's authority are
   readable. A process registers a child before passing authority to it. A pid is paired with its
   process's start time, which guards against pid reuse. For the agent's own program, the guardian
   has seen the last descendant exit, or the program's cgroup is empty.
2. The session named this registration. Each registration has a secret. The member receives and
   names its digest, and the agent presents the secret. Listing members or reading the replicated
   state is therefore not enough to end a session, and a report for another session has no effect.

A broken connection, a missing agent, a failed check, an error while inspecting a process, and state
from another boot or directory prove nothing. In those cases the lease expires as usual.

Read `supervisor/machine.py` first (the rules, as a pure state machine), then `member/managed.py`
(which executes them), `member/handoff.py`, `process/jobs.py` (the guardian's logic), `parent.py`
and `witness/monitor.py`.
Database support starts at `databases/__init__.py`.
"""
