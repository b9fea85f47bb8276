"""The simulator: a whole cluster in one process, and everything that can go wrong.

Nodes run the real replica, PySyncObj adapter, journal, snapshots and planner. Members run the real
`coord.Member` with its driver, reconnection and lease keeper (`members`), or are programs under the
real agent, supervisor, witness and guardian logic (`agents`), on event loops in virtual time
(`loop`). `bindings` lists what is replaced beneath them.

Simulated are clocks, links, disks and processes (`world`, `network`, `disk`, `kernel`), operators
(`operators`, `newcomers`) and faults (`faults`, `host_faults`, `damages`). The node's I/O loop, the
server's handlers, gRPC and the agent's parent are models, not the real code. `checker` know the
true time, and look at every applied entry and at who works as primary; `judgements` checks the
leader's decisions.

One seed decides everything, options included; the same seed gives the same run on any machine,
byte for byte. `python -m coord.sim --seeds 100` runs a hundred; what fails prints the command that
repeats it, and `--shrink` finds the few faults that matter. `--mutants` takes safeguards out, one
at a time, to prove that the checkers would notice. `scenario` plays accidents that are written down
as text.

Why not only tests of each part? Each part kept its word in the cases that its author thought of.
What the simulator found is listed in tests/sim/bugs.md.

Read next: `simulation` for a run, then `checker` for what is promised.
"""
