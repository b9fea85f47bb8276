"""tests/databases/test_postgres_lost_members.py has the servers."""

import pytest

from coord.agent.databases.postgres.replication.held_rows import FEEDBACK, feedback

WRAP = 2**32


@pytest.mark.parametrize(
    ("transaction", "recent"),
    [(700, 900), (WRAP - 5, WRAP + 9), (3 * WRAP + 9, 3 * WRAP - 5), (WRAP + 4, WRAP + 10**9)],
)
def test_the_feedback_has_the_epoch_of_the_catalogs_transaction(transaction, recent):
    _, _, xmin, _, catalog_xmin, epoch = FEEDBACK.unpack(feedback(transaction % WRAP, recent))
    assert (xmin, epoch * WRAP + catalog_xmin) == (0, transaction)
