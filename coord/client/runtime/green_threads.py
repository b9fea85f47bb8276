"""Refuses to run where gevent or eventlet has replaced threads with greenlets.

grpc.aio waits for events in a thread that blocks in C. As a greenlet, it would block the whole
process forever.
"""

import asyncio
import sys

from coord.errors import ConfigError


def require_native_threads() -> None:
    """Raises ConfigError if `threading` is monkey-patched."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched("threading"):
        library = "gevent"
    elif eventlet is not None and eventlet.is_monkey_patched("thread"):
        library = "eventlet"
    else:
        return
    raise ConfigError(
        f"{library} has monkey-patched threading, and gRPC would block this process forever. Use "
        f"workers without {library} (gunicorn: -k gthread; Celery: --pool prefork or threads), or "
        f"run the service under coord-agent instead of using the SDK"
    )


def new_native_loop() -> asyncio.AbstractEventLoop:
    """gevent can patch all but threads. Its selector would then run a greenlet in a daemon thread,
    which can crash the process at its exit."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_module_patched("selectors"):
        return asyncio.SelectorEventLoop(gevent.get_original("selectors", "DefaultSelector")())
    return asyncio.new_event_loop()
