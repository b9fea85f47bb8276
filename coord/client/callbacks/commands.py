"""Notices when a lock's block or on_promote awaits an asyncio subprocess, or one of its pipes."""

from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from functools import partial, wraps
from typing import Any

from coord.client.callbacks.scope import Scope, current_scopes

_installed: set[str] = set()


def install() -> None:
    for name, wrap in ("__init__", _wrap_init), ("wait", _wrap_wait), ("communicate", _wrap_wait):
        original = getattr(Process, name)
        if name not in _installed and not hasattr(original, "mock_calls"):
            replacement = wraps(original)(wrap(original))
            vars(replacement)["_coord_wrapper"] = wrap
            setattr(Process, name, replacement)
            _installed.add(name)


def _wrap_init(init: Callable[..., None]) -> Callable[..., Any]:
    def replacement(process: Process, /, *args: Any, **keywords: Any) -> None:
        """Also watches the pipes, but only for the blocks that start the process: a helper that
        serves many never ends."""
        init(process, *args, **keywords)
        if scopes := [one for one in current_scopes.get() if one.watches_pipes and one.package]:
            pipes = process.stdin, process.stdout, process.stderr
            for pipe, name in zip(pipes, ("drain", *["_wait_for_data"] * 2), strict=True):
                if wait := getattr(pipe, name, None):
                    setattr(pipe, name, partial(_await, scopes, process, True, wait))

    return replacement


def _wrap_wait(wait: Callable[..., Awaitable[object]]) -> Callable[..., Any]:
    async def replacement(process: Process, /, *args: Any, **keywords: Any) -> object:
        return await _await(
            current_scopes.get(), process, False, partial(wait, process, *args, **keywords)
        )

    return replacement


async def _await(
    scopes: Iterable[Scope],
    process: Process,
    is_pipe: bool,
    wait: Callable[..., Awaitable[object]],
    *args: Any,
) -> object:
    with ExitStack() as stack:
        for scope in scopes:
            if scope.package and scope.watches_commands:
                stack.enter_context(scope.awaiting(process, is_pipe))
        return await wait(*args)
