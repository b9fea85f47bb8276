"""Entry point that sends an exit report: `python -m coord.agent.last_word`.

A guardian or the parent executes it when a program has exited and no agent is running. All input
comes from the environment, because agent.toml may have changed in the meantime.

The module name is permanent: parents and guardians keep running during an upgrade, and
execute it from the new installation.
"""

import os

os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import asyncio
import json
import logging

from coord.agent.process.guardian import EXIT_REPORT_VARIABLE
from coord.agent.witness.exit_report import send_exit_report
from coord.system.logqueue import stderr

if __name__ == "__main__":
    logging.basicConfig(
        level="INFO", format="%(asctime)s %(levelname)s %(message)s", handlers=[stderr]
    )
    stderr.capture()
    asyncio.run(send_exit_report(json.loads(os.environ[EXIT_REPORT_VARIABLE])))
