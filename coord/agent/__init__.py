"""The agent: makes any program a member, and sees processes of its host end.

Two problems. Most programs know nothing of coord, and shall have exactly one primary all the same.
And a process that was killed cannot say so: whoever is far away has to wait for its lease to end,
since a dead process and a cut cable look alike from there. Both are solved on the host itself,
where the kernel knows the truth.

Keeping a program. The session is the agent's, so the program may crash and be started again under
the same term; the role moves when that does not help. The rule that makes it safe: everything that
works under a lease is dead BEFORE the lease ends. An agent that kills on time is not enough, for it
may itself be frozen or crash. So a member's processes run under a second, small one, the guardian,
which has the deadline and a clock, and kills when the lease is nearly over.

Coming back. An agent that crashes, or is upgraded, takes no program with it: a third process, the
parent of them all, starts another one, and the guardian hands it the session and the program as
they are. Nobody renews the lease meanwhile, so this must be done before the program has to stop;
else the guardian ends it, and tells the coordinator. Two agents never speak for one session: the
next one gets it when the kernel says that the last one is dead, and not while anything of it is
being given up.

Being a witness. A member registers with the agent on its host and names it when it opens its
session. The agent's word that the member has ended is an entry in the log: it ends the session, and
its slots move at once, at any lease. The word is given under these conditions only:

1. The kernel says it: the pidfds of ALL processes that hold the session's authority are readable.
   Who hands authority to a child registers the child first. A pid counts together with its
   process's birth, so that one given anew deceives nobody. For the agent's own program, the
   guardian has seen its last descendant end, or the program's cgroup is empty.
2. The session named this very witness. Each registration has a secret; the member is told its
   digest and names that; the agent shows the secret. So whoever lists members, or reads the state,
   can end nothing, and a word about another session does nothing.

A broken connection, a missing agent, a failed check, an error while looking at a process, and state
from another boot or folder prove nothing: the lease decides, as for everybody else.

Read next: `supervisor.py` (the rules of keeping a program; pure), `jobs.py` (what kills),
`parent.py` (what stays), `witness.py`; `roles.py` is where other kinds of programs come in.
"""
