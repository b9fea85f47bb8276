"""Redis: a Lua script checks the term and runs the commands atomically.

The fence is only as durable as Redis: if a Redis failover loses the last seconds of writes, it may
lose the newest term with them.
"""

# Lua's numbers are exact only up to 2^53 and terms can be larger, so terms are compared as
# zero-padded strings.

from collections.abc import Sequence
from typing import Any, Final, Protocol, TypeAlias

from coord.errors import InvalidArgument, TooMuch
from coord.fencing.terms import TERM_DIGITS, require_term, stale_term_error

__all__ = ["RedisGuard"]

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
command as its number of arguments followed by the arguments."""


class Redis(Protocol):
    """The part of `redis.Redis` that the guard uses."""

    def eval(self, script: str, numkeys: int, *keys_and_args: Any) -> Any: ...


class RedisGuard:
    """Runs commands that are fenced by a term.

    guard = RedisGuard(redis.Redis(), "payments/0")
    guard.write(7, ("SET", "balance:17", 250), ("INCR", "payments"))
    """

    def __init__(self, client: Redis, resource: str) -> None:
        self.resource = resource
        self._client = client
        # Redis Cluster stores keys with the same {tag} together: use this tag in your keys.
        self._key = f"coord:fence:{{{resource}}}"

    def write(
        self, term: int | None, *commands: Sequence[Argument], keys: Sequence[str] = ()
    ) -> list[Any]:
        """Runs all commands and returns their results. Runs none if the term is stale (StaleTerm).

        Redis does not roll back: if a command fails, the earlier ones have taken effect. `keys` is
        needed only with Redis Cluster.
        """
        term = require_term(self.resource, term)
        arguments: list[Argument] = [f"{term:0{TERM_DIGITS}d}"]
        for command in commands:
            _validate(command)
            arguments += [len(command), *command]
        reply = self._client.eval(SCRIPT, 1 + len(keys), self._key, *keys, *arguments)
        if not reply[0]:
            raise stale_term_error(self.resource, term, int(reply[1]))
        results = list(reply[1])
        for index in reply[2]:
            results[index] = int(results[index])
        return results

    def advance(self, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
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
