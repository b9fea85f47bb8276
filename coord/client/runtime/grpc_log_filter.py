"""Drops a false error that older versions of grpc.aio log in a process with several event loops.

They wake every loop with one byte on a shared socket. The loops that do not get the byte log a
BlockingIOError, although no event is lost (https://github.com/grpc/grpc/issues/25364).
"""

import logging


def install() -> None:
    logging.getLogger("asyncio").addFilter(_is_real)


def _is_real(record: logging.LogRecord) -> bool:
    return not (
        record.exc_info
        and record.exc_info[0] is BlockingIOError
        and "PollerCompletionQueue._handle_events" in str(record.msg)
    )
