"""The `coordd` program, which assembles and runs one node.

Read `wiring` first. It is the only module that knows every layer: it creates the real disk, clock
and peer connections, injects them into the components that do no I/O, and starts the servers.
`main` handles arguments, signals, exit codes and graceful shutdown. `join_guard` and `peers` decide
which nodes may connect, `credentials` reloads certificates and access rules, and `local` runs a
whole cluster on one machine. `stopped_node` and `restore_target` read and write a data directory
for `coordctl backup`.
"""

from coord.system.imports import import_on_use

import_on_use(globals(), "local")
