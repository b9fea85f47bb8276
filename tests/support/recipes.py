"""A command and a caller for the programs in the SDKs' READMEs."""

import asyncio

from tools.polling import eventually

PIPELINE = (
    'trap "" TERM; /usr/bin/seq 3000 | '
    'while read i; do echo "$i" >>"$FOLDER/steps"; /bin/sleep 0.02; done'
)
"""Its writer ignores SIGTERM, and outlives the shell."""


async def until_pipeline_runs(folder):
    await eventually((folder / "steps").exists)


async def wrote_again(folder):
    """Whether the pipeline makes a step in the time that it needs for many."""
    before = (folder / "steps").read_text()
    await asyncio.sleep(0.5)
    return (folder / "steps").read_text() != before


async def http_status(port):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        return int((await reader.readline()).split()[1])
    finally:
        writer.close()
