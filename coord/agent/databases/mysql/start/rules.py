"""What to do before MariaDB or MySQL starts. No I/O; see databases/start_plan.py.

startup.py reads the facts and runs the steps. Their values are the manual's text.
"""

from enum import Enum, unique
from typing import Final

from coord.agent.databases.start_plan import Not, Rule
from coord.agent.databases.storage.flags import Flag


@unique
class Fact(Enum):
    TERM = "The member holds a term."
    EMPTY = "The directory has no database."
    COMPLETE = "The directory has a database, and no `coord.empty`."
    ONLINE = "The nodes have returned the group's record."
    GROUP_HAS_DATA = "The record names a database."
    FOREIGN = "The directory has another database than the recorded one."
    FORCED = "An operator chose the current primary."
    CANNOT_FOLLOW = "The agent has just stopped this standby in order to clone it."
    EXPENDABLE = "Each commit of this copy is on the primary, or in a log that it has set aside."
    SOURCE = "Another member's promotion is complete, and the pause after a failed clone is over."


@unique
class Step(Enum):
    READ_RECORD = "Read the group's record. Only a member without a term goes on if that fails."
    INSTALL = "Move a staged database into an empty directory, if it is the recorded one."
    CHECK_OTHERS = "Fail if another member has data or will restore a backup."
    CREATE = "Stage a new database, or one from `bootstrap_command`."
    REGISTER = "Record the staged database as the group's, and then install it."
    REPORT_CLONE = "Report that this member cannot be primary, and why it needs a clone."
    CLONE = "Copy the source. Existing data are set aside, unless the operator has given them up."
    CLONE_EXPENDABLE = "Copy the source. Existing data are set aside as expendable."
    START_CANDIDATE = "Start read-only. The promotion then compares this copy with the others."
    START_STANDBY = "Start read-only. Replication begins after a comparison with the primary."
    WAIT_FOR_SOURCE = "Do not start: there is no primary to copy from."
    REFUSE_EMPTY = "Do not start: only a member with a complete copy can be primary."
    REFUSE_FOREIGN = "Do not start: only an operator may replace another database."


_CREATE: Final = (Step.CHECK_OTHERS, Step.CREATE, Step.CHECK_OTHERS)  # One may join meanwhile.

RULES: Final = (
    Rule([], [Step.READ_RECORD], final=False),
    Rule([Fact.GROUP_HAS_DATA], [Step.INSTALL], final=False),
    # ---- with a term ----
    Rule([Fact.TERM, Fact.GROUP_HAS_DATA, Fact.FOREIGN], [Step.REFUSE_FOREIGN]),
    Rule([Fact.TERM, Fact.GROUP_HAS_DATA, Not(Fact.COMPLETE)], [Step.REFUSE_EMPTY]),
    Rule([Fact.TERM, Not(Fact.GROUP_HAS_DATA), Fact.EMPTY], [*_CREATE, Step.REGISTER], final=False),
    Rule([Fact.TERM], [Step.START_CANDIDATE]),
    # ---- without a term ----
    Rule([Not(Fact.GROUP_HAS_DATA), Fact.COMPLETE], [Step.START_STANDBY]),
    Rule([Not(Fact.GROUP_HAS_DATA), Fact.ONLINE, Fact.EMPTY], [Step.CHECK_OTHERS], final=False),
    Rule([Not(Fact.GROUP_HAS_DATA)], [Step.WAIT_FOR_SOURCE]),
    Rule([Not(Flag.REINIT), Fact.FOREIGN], [Step.REFUSE_FOREIGN]),
    Rule([Fact.COMPLETE, Not(Flag.REINIT), Not(Fact.CANNOT_FOLLOW)], [Step.START_STANDBY]),
    # ---- a clone is needed ----
    Rule([], [Step.REPORT_CLONE], final=False),
    # A successor may have to query these data.
    Rule([Not(Fact.SOURCE), Fact.COMPLETE, Not(Fact.FOREIGN)], [Step.START_STANDBY]),
    Rule([Not(Fact.SOURCE)], [Step.WAIT_FOR_SOURCE]),
    Rule([Flag.REINIT], [Step.CLONE, Step.START_STANDBY]),
    Rule([Not(Fact.COMPLETE)], [Step.CLONE_EXPENDABLE, Step.START_STANDBY]),
    # The comparison may have been with the predecessor of a forced primary.
    Rule([Fact.EXPENDABLE, Not(Fact.FORCED)], [Step.CLONE_EXPENDABLE, Step.START_STANDBY]),
    Rule([], [Step.CLONE, Step.START_STANDBY]),
)
