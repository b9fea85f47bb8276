"""The SDK: a service joins a group, learns whether it is primary, and steps down in time.

Asking the coordinator "am I primary?" would give an answer that is outdated on arrival, and no
answer during a network partition, when it matters most. So the member computes the answer locally,
from its own clock and the heartbeats that a majority of the nodes has acknowledged. It fails
closed: without an acknowledgement it is not primary.

A broken connection or a cluster without a leader does not demote the member, because neither allows
another member to take over. Only lease expiry does, so a member survives any shorter outage.

Read `lease/tracker.py` first. It has the lease rules, without I/O, so the simulator runs the same
code. The other modules, by job:

- The public classes: `aio` has the member, `discovery` the read-only client and `sync` the blocking
  form of both. `shared_connection` serves many members at once, and `records` has the values that
  all of them return. `environment` finds their connection's settings in the COORD_* variables.
  `witness` registers the process with the agent on its host.
- The packages, each of which imports only later ones: `locks` makes each use of a lock a member,
  `member` runs one, `interruptions` deals with stalls and pauses, `runtime` with event loops,
  threads and forks, `callbacks` runs the application's code, `transport` reaches the nodes, `lease`
  has the rules, and `failsafe` those that keep a primary while no node answers.

A service that writes to external storage should also check terms there: see `coord.fencing`.
"""

import os

from coord.system.imports import import_on_use

# gRPC's fork handlers crash most forked children once channels are open (measured: 6 of 8). A
# member's child does not need its parent's channels and is never primary. gRPC reads this variable
# on its first import, which the modules of this package do after this line.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import_on_use(globals(), "aio", "channel", "witness")
