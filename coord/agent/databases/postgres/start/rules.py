"""What to do before PostgreSQL starts. No I/O; see databases/start_plan.py.

facts.py reads the facts, and driver.py runs the steps. Their values are the manual's text.
"""

from enum import Enum, unique
from typing import Final

from coord.agent.databases.start_plan import Not, Rule
from coord.agent.databases.storage.flags import Flag


@unique
class Fact(Enum):
    TERM = "The member holds a term."
    SAME_TERM = "This agent has run these data as primary under this term, without a problem."
    HAD_PROBLEM = "The server's previous run under this agent ended with a problem."
    STALLED = "Before it stopped, the server replayed all its WAL, but could not open read-only."
    EMPTY = "The directory has no database."
    MANAGED = "An agent has configured these data."
    CLEAN = "The server was shut down cleanly as a primary."
    ONLINE = "The nodes have returned the group's record."
    GROUP_HAS_DATA = "The record names a database."
    LAST_PRIMARY = "The record names this member as the last primary."
    UPGRADED = "`upgraded_from` declares these data the successor of the group's database."
    FOREIGN = "These data are neither the recorded database nor its declared successor."
    NEWEST_TIMELINE = "No other member is on a newer timeline."
    CURRENT = "This copy may be promoted, and no member that is down can be ahead of it."
    SOURCE = "Another member is primary and accepts writes. All but a standby wait briefly for one."
    SOURCE_NOW = "There is such a source without waiting."
    FOREIGN_TO_SOURCE = "These data are foreign by the record that was read with the source."
    OTHER_RESTORE = "A restored backup separates this copy from the source."
    DIVERGED = "This copy has replayed WAL that the source lacks."
    SOURCE_STALE = "The source lacks recorded commits."
    REWINDABLE = "This copy may have diverged, is on another timeline, and has no `coord.clone`."
    HANDED_OVER = "The source has replayed this former primary's last record, a clean shutdown."


@unique
class Step(Enum):
    READ_RECORD = "Read the group's record. Only a member without a term goes on if that fails."
    INSTALL = "Move a staged database into an empty directory, if it is the recorded one."
    VALIDATE = "Check version and configuration, and note how data that are adopted replicated."
    CHECK_OTHERS = "Fail if another member has data or will restore a backup."
    CREATE = "Stage a new database, or one from `bootstrap_command`."
    COMPARE = "Fail unless the WAL that was replayed allows a promotion."
    REPORT_EMPTY = "Report that this member cannot be primary, if the group has a database."
    MARK_DIVERGED = "Set `coord.rewind`."
    KEEP_WAL = "Keep copies of the WAL that is not archived yet."
    CLONE = "Copy the source. Existing data are set aside, unless the operator has given them up."
    RECLONE = "Copy the source, and set the data aside, as expendable if they are only behind."
    REWIND = "Set the diverged WAL aside and run `pg_rewind`. Clone if that proves impossible."
    FOLLOW = "Set `standby.signal`; there is nothing to rewind."
    START_AGAIN = "Start as primary, without the nodes."
    START_PRIMARY = "Record this copy as the primary's, install it if it is staged, and start it."
    START_CANDIDATE = "Start read-only. The promotion then compares this copy with the others."
    START_STANDBY = "Start read-only, and stream from the source unless `coord.rewind` is set."
    WAIT_FOR_SOURCE = "Do not start: there is no primary to copy from."
    WAIT_UNCHANGED = "Do not start: an adopted primary is left alone until the group has a primary."
    REFUSE_EMPTY = "Do not start: only a member with a copy can be primary."
    REFUSE_FOREIGN = "Do not start: only an operator may replace another database."
    REFUSE_RESTORE = "Do not start: the restore may have been unintended, so an operator decides."


_UNFLAGGED_STANDBY: Final = (Flag.STANDBY, Not(Flag.REWIND), Not(Flag.CLONE))
_UNMANAGED_PRIMARY: Final = (Not(Flag.STANDBY), Not(Fact.MANAGED))
_CLONE: Final = (Step.KEEP_WAL, Step.CLONE, Step.START_STANDBY)
_CREATE: Final = (Step.CHECK_OTHERS, Step.CREATE, Step.CHECK_OTHERS)  # One may join meanwhile.

RULES: Final = (
    Rule([Fact.TERM, Fact.SAME_TERM, Not(Flag.STANDBY)], [Step.START_AGAIN]),
    Rule([], [Step.READ_RECORD], final=False),
    # Before the data are read, which may be damaged. Without a source they may be the only copy.
    Rule([Not(Fact.TERM), Flag.REINIT, Fact.SOURCE_NOW], _CLONE),
    # If another member has restored the same backup, its copy is the one that counts.
    Rule([Fact.GROUP_HAS_DATA, Fact.LAST_PRIMARY], [Step.INSTALL], final=False),
    Rule([Not(Fact.EMPTY), Fact.GROUP_HAS_DATA, Fact.FOREIGN], [Step.REFUSE_FOREIGN]),
    Rule([Not(Fact.EMPTY)], [Step.VALIDATE], final=False),
    # ---- with a term ----
    Rule([Fact.TERM, Fact.EMPTY, Fact.GROUP_HAS_DATA], [Step.REFUSE_EMPTY]),
    Rule([Fact.TERM, Fact.EMPTY], [*_CREATE, Step.START_PRIMARY]),
    # Hot standby cannot start from a checkpoint with too many open subtransactions.
    Rule([Fact.TERM, Flag.REWIND, Fact.STALLED], [Step.COMPARE, Step.START_PRIMARY]),
    Rule([Fact.TERM, Flag.REWIND], [Step.START_CANDIDATE]),
    Rule([Fact.TERM, Flag.STANDBY], [Step.START_CANDIDATE]),
    Rule([Fact.TERM, Fact.HAD_PROBLEM], [Step.START_CANDIDATE]),
    # A candidate's recovery would empty unlogged tables, so these three do without it.
    Rule([Fact.TERM, Fact.GROUP_HAS_DATA, Fact.UPGRADED], [Step.START_PRIMARY]),
    Rule([Fact.TERM, Not(Fact.GROUP_HAS_DATA), Fact.NEWEST_TIMELINE], [Step.START_PRIMARY]),
    Rule(
        [Fact.TERM, Fact.GROUP_HAS_DATA, Fact.LAST_PRIMARY, Fact.CLEAN, Fact.CURRENT],
        [Step.START_PRIMARY],
    ),
    Rule([Fact.TERM], [Step.START_CANDIDATE]),
    # ---- without a term or data ----
    Rule([Fact.EMPTY, Fact.ONLINE, Not(Fact.GROUP_HAS_DATA)], [Step.CHECK_OTHERS], final=False),
    Rule([Fact.EMPTY, Fact.ONLINE], [Step.REPORT_EMPTY], final=False),
    Rule([Fact.EMPTY, Fact.SOURCE], _CLONE),
    Rule([Fact.EMPTY], [Step.WAIT_FOR_SOURCE]),
    # ---- with data, but nothing to compare them with ----
    Rule([Not(Fact.ONLINE), *_UNMANAGED_PRIMARY], [Step.WAIT_UNCHANGED]),
    Rule([Not(Fact.ONLINE)], [Step.START_STANDBY]),
    Rule([Not(Fact.SOURCE), *_UNMANAGED_PRIMARY], [Step.WAIT_UNCHANGED]),
    Rule([Not(Fact.SOURCE)], [Step.START_STANDBY]),
    # ---- with data and a source ----
    Rule([Fact.FOREIGN_TO_SOURCE], [Step.REFUSE_FOREIGN]),
    Rule([Fact.OTHER_RESTORE], [Step.REFUSE_RESTORE]),
    Rule([*_UNFLAGGED_STANDBY, Not(Fact.DIVERGED)], [Step.START_STANDBY]),
    Rule(_UNFLAGGED_STANDBY, [Step.MARK_DIVERGED], final=False),
    Rule([], [Step.KEEP_WAL], final=False),
    Rule([Fact.SOURCE_STALE, *_UNMANAGED_PRIMARY], [Step.WAIT_UNCHANGED]),
    Rule([Fact.SOURCE_STALE], [Step.START_STANDBY]),
    # Commits may be waiting for this copy, and pg_rewind would find nothing to do.
    Rule([Fact.REWINDABLE, Fact.MANAGED, Fact.HANDED_OVER], [Step.FOLLOW, Step.START_STANDBY]),
    Rule([Fact.REWINDABLE], [Step.REWIND, Step.START_STANDBY]),
    Rule([], [Step.RECLONE, Step.START_STANDBY]),
)
