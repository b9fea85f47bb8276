"""Agreeing on order: one log, the same on every node.

The problem: three machines must agree what happened first, though any process, link or power supply
may fail at any moment. The rule is Raft: a majority elects a leader, he alone adds entries, and an
entry is committed once a majority has it on disk. Everything coord promises rests on "committed".

The Raft is PySyncObj's: its elections, its replication, its counting of majorities. Patroni and
others gave it up because, as it comes, it loses acknowledged entries; each way we found is listed
below. All of them can be closed from outside, so we keep the library exactly as released, replace
the parts around it, and show it only what it handles rightly. Why not an own Raft? This one has run
in production for years, and a list of known faults with a test for each is worth more than a new
program with unknown ones.

The order of every step, which is the contract of `port.py`: run, make durable, send, apply, answer.
Nothing leaves a node before what it says is on its disk.

        what the library does                            what stands in its place
    D1  log in a memory map, never synced, unchecked     journal.py; a failed write ends the process
    D2  forgets term and vote with a damaged file        they are part of the journal
    D3  goes on empty after a damaged snapshot           snapshot.py, transfer.py: whole, or refused
    D4  a crash while compacting drops newer entries     guard.reconcile
    D5  a repeated message cuts off what followed it;    guard.admit
        acknowledges entries that were never compared    SyncObj.handle_ack
    D6  counts answers to an earlier leadership          answers carry the term and what they answer
    D7  puts large entries together wrongly              a batch is larger than the largest command
    D8  an error while applying applies twice, or never  entries are handed out, nobody is called;
                                                         a failed step ends the engine (stepper.py)
    D9  one broken link topples leader after leader      prevote.py
    D10 unpickles whatever strangers send                peers.py: protobuf, from members only
    D11 forks a process that has threads and sockets     the node takes snapshots, in a thread
    D12 a wiped or restored disk votes again             identity.py; guard.check_memory
    D13 keeps two entries behind a snapshot: every slow  Stepper.compact keeps thousands
        node needs one, and everything waits for it
    D14 takes its own entries for committed because a    SyncObj.handle_append
        leader whose log it never compared is that far
    D15 a late snapshot takes the node back              guard.is_news
    D16 changes of members can split majorities          not used: electorate.py reads from the log
                                                         who votes, one change after the other
    D17 counts votes, not voters                         prevote.py
    D18 believes an old commit index after a crash       only a leader tells it anew
    D19 forwards commands, and loses the answers         an engine says "placed" or "dropped"; the
                                                         node sends requests to the leader itself
    D20 repairs a long wrong tail one entry at a time    guard.last_possible; progress.py
    D21 a leader spins while a snapshot is written       the one before is sent meanwhile
    D22 what it does depends on the hash seed            names hash the same in every run
    D23 reads a clock that stands still in suspend       only elections use it, leases another

D-numbers in comments and tests refer to this table. tests/engine takes each safeguard out and shows
that its test then fails.

Read next: `port.py`, then `replicator.py` for the way of a message, `validation.py` for the judgements,
`membership.py` for how nodes come and go, `backoff.py` for elections on slow nodes.
"""

import sys
from types import ModuleType


def _leave_out_the_encryptor() -> None:
    """PySyncObj can encrypt links of its own, which coord never uses (D10), and loads 10 MB of
    `cryptography` for it into every node."""
    name = "pysyncobj.encryptor"
    if name not in sys.modules:
        nothing = ModuleType(name)
        vars(nothing).update(HAS_CRYPTO=False, getEncryptor=None)
        sys.modules[name] = nothing


_leave_out_the_encryptor()
