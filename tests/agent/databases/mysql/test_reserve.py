"""When the limits of a full server are changed, and that they return."""

import re

from coord.agent.databases.mysql.config.accounts import UNLIMITED
from coord.agent.databases.mysql.server.reserve import RESERVED, ConnectionReserve
from tests.support.agent.mysql import mysql


class Server:
    def __init__(self, data, own=UNLIMITED):
        self.data, self.settings, self.own = data, mysql(data), own
        self.limits, self.sessions = [100, 70], 0

    def remove(self, name):
        (self.data / name).unlink()

    async def query_each(self, query, timeout_s):
        for index, (before, after) in enumerate(re.findall(r"= (\d+), (\d+),", query)):
            if self.limits[index] == int(before):
                self.limits[index] = int(after)
        row = dict(zip(("total", "per_account"), self.limits, strict=True))
        return [[{**row, "own": self.own, "sessions": self.sessions, "Value": self.sessions}]]

    async def limits_after(self, *samples):
        """Each call has a new agent."""
        reserve = ConnectionReserve(self)
        for sessions in samples:
            self.sessions = sessions
            await reserve.adjust()
        return self.limits


async def test_the_limits_differ_only_while_the_server_stays_full(tmp_path):
    server = Server(tmp_path)
    assert await server.limits_after(99, 99, 100, 99, 101) == [100, 70]
    assert await server.limits_after(100, 100) == [100 + RESERVED, 1]
    assert await server.limits_after(105, 200, 200) == [100 + RESERVED, 1]
    assert await server.limits_after(99) == [100, 70]


async def test_an_operator_can_raise_the_limit_of_a_full_server(tmp_path):
    server = Server(tmp_path)
    await server.limits_after(100, 100)
    server.limits[0] = 500
    assert await server.limits_after(100) == [500, 70]


async def test_a_server_that_would_refuse_the_agents_too_is_left_alone(tmp_path):
    assert await Server(tmp_path, own=70).limits_after(100, 100, 100) == [100, 70]
