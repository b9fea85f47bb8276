"""Public names of earlier releases, declared as aliases of the current ones.

The aliases are permanent and emit no warnings; see docs/reference/compatibility.md. To rename
something public, add its old name here:

- a module: `MODULES`.
- a class, function or constant: `NAMES`. Its module ends with `add_aliases(globals())`.
- a keyword: `KEYWORDS`. The function is decorated with `@accept_old_keywords`.
- a method or attribute: one of the `...Aliases` base classes.

`import coord` loads this module, so it imports only a few small standard modules.
"""

import sys
from collections.abc import Callable, Coroutine
from functools import reduce, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Generic, ParamSpec, TypeVar, cast

MODULES = {
    "coord.client.channel": "coord.client.transport.channel",
    "coord.client.company": "coord.client.shared_connection",
}
"""Old module path -> current path."""

NAMES = {
    "coord": {"Company": "SharedConnection", "Tenure": "Grant"},
    "coord.client.records": {"Tenure": "Grant"},
    "coord.client.session": {"LeaseKeeper": "LeaseTracker"},
    "coord.client.shared_connection": {"Company": "SharedConnection"},
    "coord.config": {
        "Certificate": "TimingReport",
        "certify": "analyze_timing",
        "sentence": "format_finding",
    },
    "coord.config.certs": {"EARLY": "BACKDATE", "faults": "find_problems"},
    "coord.config.load": {"sentence": "format_finding"},
    "coord.config.schema": {"Machines": "Latencies", "Pages": "WebAuth"},
    "coord.config.timing": {
        "Certificate": "TimingReport",
        "Delay": "FailoverDelay",
        "Line": "Constraint",
        "certify": "analyze_timing",
    },
    "coord.errors": {"named": "error_from_name"},
    "coord.fencing.terms": {
        "PATIENCE_MS": "TIMEOUT_MS",
        "presented": "parse_headers",
        "stale": "stale_term_error",
    },
}
"""Module -> old name -> current name."""

KEYWORDS = {
    "Client.__init__": {"chance": "rng"},
    "Fences.__init__": {"patience_ms": "timeout_ms"},
    "Member.__init__": {"chance": "rng", "keeper": "tracker"},
    "SharedConnection.__init__": {"chance": "rng"},
    "SharedConnection.stream_ended": {"line": "shared"},
    "analyze_timing": {"machines": "latencies"},
    "config_digest": {"founders": "initial_nodes"},
}
"""Qualified function name -> old keyword -> current keyword."""

Params = ParamSpec("Params")
Value = TypeVar("Value")


class _Alias(Generic[Value]):
    """A descriptor that forwards reads and writes to the attribute `name`, which may have dots."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, instance: object, owner: type) -> Value:
        if instance is None:
            return cast(Value, getattr(owner, self.name, self))
        return cast(Value, reduce(getattr, self.name.split("."), instance))

    def __set__(self, instance: object, value: Value) -> None:
        *path, name = self.name.split(".")
        setattr(reduce(getattr, path, instance), name, value)


class MemberAliases:
    cut_off = _Alias[Callable[..., None]]("simulate_partition")
    drill_with = _Alias[Callable[..., None]]("set_drill_handler")
    entrust = _Alias[Callable[..., Coroutine[Any, Any, None]]]("register_child")
    follow = _Alias[Callable[..., None]]("set_update_callback")
    hurry = _Alias[Callable[[], None]]("send_heartbeat")
    nodes = _Alias[Callable[[], Any]]("pool_factory")


class SyncMemberAliases:
    entrust = _Alias[Callable[..., None]]("register_child")


class SharedConnectionAliases:
    ended = _Alias[Callable[..., None]]("stream_ended")
    gather = _Alias[Callable[..., None]]("note_heartbeat_interval")
    gather_s = _Alias[float]("batch_window_s")
    said = _Alias[int]("batches_sent")


class LeaseTrackerAliases:
    awaits_start = _Alias[bool]("serving.awaits_start")
    failed = _Alias[bool]("serving.failed")
    not_serving = _Alias[str]("serving.not_serving")
    paused = _Alias[bool | None]("notices.paused")
    report_failed = _Alias[Callable[..., None]]("serving.report_failed")
    report_not_serving = _Alias[Callable[..., None]]("serving.report_not_serving")
    report_restart = _Alias[Callable[..., None]]("notices.report_restart")
    restart_notice = _Alias[Any]("notices.restart_notice")
    restart_status = _Alias[Any]("notices.restart_status")
    take_expiry = _Alias[Callable[[], Any]]("expiry.take_expiry")
    timeout_factor = _Alias[float]("notices.timeout_factor")

    @property
    def only_starting(self: Any) -> bool:
        return bool(self.serving.are_all_starting(self.authority.terms))


class TimingReportAliases:
    __slots__ = ()
    broken = _Alias[tuple[Any, ...]]("violations")


def add_aliases(namespace: dict[str, Any]) -> None:
    """Adds a module's old names to its `globals()`, and those of public names to its `__all__`."""
    public = namespace.get("__all__", [])
    for old, new in NAMES[namespace["__name__"]].items():
        namespace[old] = namespace[new]
        if new in public and old not in public:
            public.append(old)


def accept_old_keywords(function: Callable[Params, Value]) -> Callable[Params, Value]:
    """Makes `function` accept its old keywords. Passing both spellings raises TypeError."""
    aliases = KEYWORDS[function.__qualname__]

    @wraps(function)
    def wrapper(*args: Any, **keywords: Any) -> Value:
        for old, new in aliases.items():
            if old in keywords and new in keywords:
                raise TypeError(
                    f"{function.__qualname__}() got both '{new}' and its old name '{old}'; "
                    f"pass only '{new}'"
                )
        return function(*args, **{aliases.get(key, key): value for key, value in keywords.items()})

    return wrapper


class _ModuleAliasImporter:
    """An import hook that resolves each old path in `MODULES` to the current module."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, cast(Any, self)) if name in MODULES else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(MODULES[module.__name__])


sys.meta_path.append(_ModuleAliasImporter())
