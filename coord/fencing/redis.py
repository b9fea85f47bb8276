"""Redis: a script checks the term and runs the commands, in one step.

Redis' numbers are floating point beyond 2^53, and terms are larger: they are compared as text of
equal length. A fence is as durable as the Redis it lives in: one that loses its last seconds in a
failover may forget it, together with what was written.
"""

from collections.abc import Sequence
from typing import Any, Final, Protocol, TypeAlias

from coord.errors import InvalidArgument, TooMuch
from coord.fencing.terms import TERM_DIGITS, require_term, stale

Argument: TypeAlias = str | bytes | int

ARGUMENTS_MAX: Final = 7_997
"""Per command, with its name: what fits on the stack of Redis' Lua."""

SCRIPT: Final = """
local newest = redis.call('GET', KEYS[1])
if newest and ARGV[1] < newest then
    return {0, newest}
end
if newest ~= ARGV[1] then
    redis.call('SET', KEYS[1], ARGV[1])
end
local counters = {INCR = true, INCRBY = true, DECR = true, DECRBY = true}
local results, as_text, at = {}, {}, 2
while ARGV[at] do
    local size, name = tonumber(ARGV[at]), string.upper(ARGV[at + 1])
    local result = redis.call(unpack(ARGV, at + 1, at + size))
    if (counters[name] or name == 'HINCRBY') and math.abs(result) >= 2^53 then
        -- Lua has rounded the reply, so read the exact value.
        if counters[name] then
            result = redis.call('GET', ARGV[at + 2])
        else
            result = redis.call('HGET', ARGV[at + 2], ARGV[at + 3])
        end
        as_text[#as_text + 1] = #results
    elseif name == 'FLUSHDB' or name == 'FLUSHALL' or name == 'DEL' or name == 'UNLINK' then
        redis.call('SET', KEYS[1], ARGV[1], 'NX')
    end
    results[#results + 1] = result
    at = at + size + 1
end
return {1, results, as_text}
"""
"""KEYS: the fence, then all keys that are written. ARGV: the term with leading zeros, then each
command as its number of words and the words."""


class Redis(Protocol):
    """What is used of a `redis.Redis`."""

    def eval(self, script: str, numkeys: int, *keys_and_args: Any) -> Any: ...


class RedisGuard:
    """Commands under a term.

    guard = RedisGuard(redis.Redis(), "payments/0")
    guard.write(7, ("SET", "balance:17", 250), ("INCR", "payments"))
    """

    def __init__(self, client: Redis, resource: str) -> None:
        self.resource = resource
        self._client = client
        # In a Redis Cluster, keys with the same {tag} live together: use it in yours.
        self._key = f"coord:fence:{{{resource}}}"

    def write(
        self, term: int | None, *commands: Sequence[Argument], keys: Sequence[str] = ()
    ) -> list[Any]:
        """Runs all commands, or none if the term is stale (StaleTerm); returns their results.

        Redis undoes nothing: if a command fails, those before it have happened. `keys` need be
        named only in a Redis Cluster.
        """
        term = require_term(self.resource, term)
        arguments: list[Argument] = [f"{term:0{TERM_DIGITS}d}"]
        for command in commands:
            _validate(command)
            arguments += [len(command), *command]
        reply = self._client.eval(SCRIPT, 1 + len(keys), self._key, *keys, *arguments)
        if not reply[0]:
            raise stale(self.resource, term, int(reply[1]))
        results = list(reply[1])
        for index in reply[2]:
            results[index] = int(results[index])
        return results

    def advance(self, term: int | None) -> None:
        """Shuts older terms out without writing anything else. Raises StaleTerm."""
        self.write(term)


def _validate(command: Sequence[Argument]) -> None:
    """Refuses in advance what would fail in the script after earlier commands have run."""
    if isinstance(command, str | bytes) or not command:
        raise InvalidArgument('pass each command as a tuple, such as ("SET", "balance", 250)')
    if len(command) > ARGUMENTS_MAX:
        raise TooMuch(
            f"{command[0]!r} has {len(command)} arguments, and a Redis script allows "
            f"{ARGUMENTS_MAX}; split it into several commands of the same write()"
        )
