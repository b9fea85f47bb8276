"""Helpers for testing programs that use coord.

`Member` and `SyncMember` need no cluster: the test promotes and demotes them.

Within `Locks`, or with the fixture `coord_locks`, locks need no cluster either.

`Cluster` runs real nodes on free ports. With `pytest_plugins = ["coord.testing"]` in the top-level
conftest.py, the fixture `coord_cluster` gives each test its own.

Only the fixtures need pytest. conftest.py may also import this package: the word
PYTEST_DONT_REWRITE, here in its docstring, keeps pytest from warning about that.
"""

from typing import TYPE_CHECKING

from coord.system.imports import import_on_use

if TYPE_CHECKING:
    from coord.testing.cluster import Cluster
    from coord.testing.locks import Locks
    from coord.testing.members import Member, SyncMember

__all__ = ["Cluster", "Locks", "Member", "SyncMember"]

pytest_plugins = ["coord.testing.fixtures"]

# Loading the pytest plugin must not load gRPC.
import_on_use(globals(), Cluster="cluster", Locks="locks", Member="members", SyncMember="members")
