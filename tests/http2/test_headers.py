"""Headers that were read once are remembered, and no connection misreads its own for that."""

from hpack import Encoder
from hypothesis import given
from hypothesis import strategies as st

from coord.http2.headers import Reader


def test_what_a_client_without_a_table_said_does_not_confuse_one_that_has_one() -> None:
    said = (("x-said-by", "both"),)
    client, reader = Encoder(), Reader()
    reader.read(client.encode(said))
    client.header_table_size = 0
    for _ in range(2):
        assert reader.read(client.encode(said)) == said
    client, reader = Encoder(), Reader()
    for _ in range(2):
        assert reader.read(client.encode(said)) == said


@given(st.lists(st.tuples(st.sampled_from([None, 0, 40, 4096]), st.sampled_from("abc"))))
def test_headers_are_read_as_said_however_the_table_changes(
    calls: list[tuple[int | None, str]],
) -> None:
    client, reader = Encoder(), Reader()
    for size, value in calls:
        if size is not None:
            client.header_table_size = size
        assert reader.read(client.encode([("x", value)])) == (("x", value),)
