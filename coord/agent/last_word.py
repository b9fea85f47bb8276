"""What a guardian becomes when its agent was lost: `python -m coord.agent.last_word`.

By then nothing is left of the program, and the coordinator should know, whether or not another
agent is started. Tells it, then ends itself. It reads no file: that may have changed meanwhile.
"""

import os

os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import asyncio
import json
import logging

from coord.agent.process.guardian import EXIT_REPORT_VARIABLE
from coord.agent.witness.exit_report import send_exit_report
from coord.logqueue import stderr

if __name__ == "__main__":
    logging.basicConfig(
        level="INFO", format="%(asctime)s %(levelname)s %(message)s", handlers=[stderr]
    )
    stderr.capture()
    asyncio.run(send_exit_report(json.loads(os.environ[EXIT_REPORT_VARIABLE])))
