"""docs/reference/database-starts.md: the drivers' start rules, and the flag files."""

from collections.abc import Iterator
from enum import Enum

from coord.agent.databases.mysql.start import rules as mysql
from coord.agent.databases.postgres.start import rules as postgres
from coord.agent.databases.start_plan import Not
from coord.agent.databases.storage.flags import Flag
from tools.reference import Outdated
from tools.reference.pages import code_list, table
from tools.reference.public_api import find_module


def render() -> Iterator[str]:
    for title, driver in (("PostgreSQL", postgres), ("MariaDB and MySQL", mysql)):
        yield from (f"## {title}", "")
        rules = (
            (
                ", ".join(map(_condition, rule.conditions)) or "always",
                code_list(step.name for step in rule.steps) + ("" if rule.final else ", continue"),
            )
            for rule in driver.RULES
        )
        yield from table(("conditions", "steps"), rules)
        for header, names in (("fact", driver.Fact), ("step", driver.Step)):
            yield from table((header, "meaning"), ((f"`{one.name}`", one.value) for one in names))
    yield from ("## Flag files", "")
    yield from table(
        ("flag", "file", "meaning"), ((f"`{one.name}`", f"`{one}`", _meaning(one)) for one in Flag)
    )


def _condition(condition: Enum | Not) -> str:
    if isinstance(condition, Not):
        return f"not {_condition(condition.fact)}"
    return f"`{condition.value if isinstance(condition, Flag) else condition.name}`"


def _meaning(flag: Flag) -> str:
    if docstring := find_module(Flag.__module__)[f"Flag.{flag.name}"].docstring:
        return str(docstring.value)
    raise Outdated(f"give Flag.{flag.name} a docstring: its meaning, and who sets and clears it")
