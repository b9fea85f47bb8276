"""Ports for servers that a test starts later."""

from contextlib import ExitStack

from coord.daemon.local import BLOCK, _reserve_ports


def _reserved():
    with ExitStack() as reservations:
        while True:
            reservation, first = _reserve_ports()
            reservations.enter_context(reservation)
            yield from range(first + 1, first + BLOCK)


_ports = _reserved()


def free_port():
    """Neither the kernel nor another test takes it, unlike one that was found by binding to 0."""
    return next(_ports)
