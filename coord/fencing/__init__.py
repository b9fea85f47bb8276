"""Fencing guards: they check the primary's term at the resource that it writes to.

A lease limits how long a member considers itself primary, but it cannot stop a write that is
already past the check. A process or virtual machine that is paused between `is_primary()` and the
write resumes after its lease has ended, and writes anyway. No lease can prevent this, in any
system. Asking the coordinator just before the write leaves the same gap.

So every write carries its term. The resource stores the highest term it has seen and rejects lower
ones with `StaleTerm`, atomically with the write. A slot's terms only increase, so a new primary's
first write fences off the old primary. A new primary that builds on existing data must fence first
and read afterwards: call the guard's `advance(term)` in `on_promote`, before reading.

One guard protects one resource, which is what the primary of one slot writes to ("payments/0").
Read the module for your resource: `sqlite`, `postgres`, `redis` or `files` (files and object
stores). For a service that is itself the resource, read `web` (ASGI, WSGI) or `rpc` (gRPC); both
build on `terms`.
"""

from typing import TYPE_CHECKING

from coord.system.imports import import_on_use

if TYPE_CHECKING:
    from coord.fencing import files as files
    from coord.fencing import postgres as postgres
    from coord.fencing import redis as redis
    from coord.fencing import rpc as rpc
    from coord.fencing import sqlite as sqlite
    from coord.fencing import terms as terms
    from coord.fencing import web as web

import_on_use(globals(), "files", "postgres", "redis", "rpc", "sqlite", "terms", "web")
