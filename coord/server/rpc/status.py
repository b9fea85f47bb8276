"""Converts errors to gRPC statuses, and builds the error that a stopping node returns.

A status has the gRPC code from `coord.errors` and a google.rpc.ErrorInfo, so that clients need not
parse messages.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Final, NoReturn, Self

import grpc
from google.rpc import error_details_pb2, status_pb2

from coord.errors import CoordError, Unavailable
from coord.node.interface import Coordinator
from coord.server.node_list import REPORT_AGE_MAX_MS, recent_reports
from coord.server.rpc.context import Context

DOMAIN: Final = "coord"
MESSAGE_MAX: Final = 1000
"""Characters of an error message. It is sent in a header, and clients limit those to 8 KiB."""


@dataclass(frozen=True, slots=True)
class ErrorStatus:
    code: grpc.StatusCode
    message: str
    trailers: tuple[tuple[str, bytes], ...]

    @classmethod
    def from_error(cls, error: CoordError, code: grpc.StatusCode | None = None) -> Self:
        """`code` overrides the error's own."""
        code = code or grpc.StatusCode[error.code]
        message = error.message[:MESSAGE_MAX]
        details = status_pb2.Status(code=code.value[0], message=message)
        details.details.add().Pack(_error_info(error))
        return cls(code, message, (("grpc-status-details-bin", details.SerializeToString()),))

    async def abort(self, context: Context) -> NoReturn:
        """Ends the current call with this status."""
        try:
            await context.abort(self.code, self.message, self.trailers)
        except grpc.aio.AbortError as error:
            # gRPC keeps the exception with the call, to which its traceback refers. Nodes rarely
            # collect old reference cycles, so this one is broken when the call is over.
            if task := asyncio.current_task():
                task.add_done_callback(partial(_drop_traceback, error))
            raise


def _drop_traceback(error: BaseException, _task: object) -> None:
    error.__traceback__ = None


def _error_info(error: CoordError) -> error_details_pb2.ErrorInfo:
    metadata = {name: value[:MESSAGE_MAX] for name, value in error.facts.items()}
    return error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=metadata)


def stopping_error(coordinator: Coordinator) -> Unavailable:
    """The error for calls to a node that is shutting down. It lists the other endpoints."""
    others = ", ".join(other_endpoints(coordinator))
    return Unavailable(
        f"node {coordinator.name} is stopping; use another node: {others or 'none is known'}",
        endpoints=others,
        leader=coordinator.header().leader or "",
    )


def other_endpoints(coordinator: Coordinator) -> list[str]:
    """The API endpoints of the other nodes that have reported recently."""
    reports = recent_reports(coordinator, REPORT_AGE_MAX_MS).values()
    return [report.api for report in reports if report.api and report.node != coordinator.name]
