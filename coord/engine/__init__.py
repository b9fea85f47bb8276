"""The consensus engine: a Raft log that is replicated to every node.

    interface   the `Engine` interface that the node uses: read this first
    raft        elections, replication and membership, around PySyncObj
    storage     the journal, the snapshot and the identity file
    transport   the TCP connections between nodes
    bootstrap   creates a data directory from a backup
    stored_log  reads a log without running Raft, for a backup

A majority elects a leader, only the leader appends entries, and an entry is committed once a
majority has it on disk. All of coord's guarantees rest on committed entries.

PySyncObj supplies the core: terms, votes, the timing of appends and the commit rule. Used as
released it can lose acknowledged entries, so coord leaves its source unchanged, replaces everything
around that core, including the sending of entries, and passes it only messages that it handles
correctly. docs/development/raft.md lists who does what. The numbers D1 to D23 in comments and tests
refer to the library defects listed there. Tests in tests/engine remove each safeguard and check
that the defect then shows.

Every step has the same order: run, sync to disk, send, apply, reply. No vote or acknowledgement
leaves a node before the state that it reports is on disk.
"""

import sys
from types import ModuleType


def _stub_encryptor() -> None:
    """Keeps PySyncObj from importing `cryptography`, which costs every node 10 MB. It only serves
    the library's own transport, which coord never uses (D10)."""
    name = "pysyncobj.encryptor"
    if name not in sys.modules:
        stub = ModuleType(name)
        vars(stub).update(HAS_CRYPTO=False, getEncryptor=None)
        sys.modules[name] = stub


_stub_encryptor()
