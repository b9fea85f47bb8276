"""A real Chromium, driven over its DevTools protocol: one socket, no driver program."""

import asyncio
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import aiohttp

TIMEOUT_S = 60
"""A browser's first start on a loaded machine takes several seconds."""

FLAGS = (
    "--headless",
    "--disable-gpu",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--remote-debugging-port=0",
)


class Page:
    """One tab."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._count = 0
        self.troubles: list[str] = []
        """What the console showed as an error: exceptions, refused scripts, failed requests."""

    async def do(self, method: str, **parameters: Any) -> dict[str, Any]:
        self._count += 1
        await self._socket.send_json({"id": self._count, "method": method, "params": parameters})
        while True:
            told = await self._socket.receive_json(timeout=TIMEOUT_S)
            self._note(told)
            if told.get("id") == self._count:
                assert "error" not in told, told
                result: dict[str, Any] = told["result"]
                return result

    def _note(self, told: dict[str, Any]) -> None:
        match told:
            case {"method": "Runtime.exceptionThrown", "params": {"exceptionDetails": details}}:
                self.troubles.append(str(details))
            case {"method": "Log.entryAdded", "params": {"entry": {"level": "error"} as entry}}:
                self.troubles.append(f"{entry['text']} {entry.get('url', '')}")

    async def open(self, url: str) -> None:
        await self.do("Runtime.enable")
        await self.do("Log.enable")
        await self.do("Page.navigate", url=url)

    async def ask(self, expression: str) -> Any:
        """The value of a JavaScript expression."""
        answer = await self.do("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    async def until(self, expression: str) -> None:
        """Returns when the expression is true; fails after a deadline only a defect exceeds."""
        async with asyncio.timeout(TIMEOUT_S):
            while not await self.ask(expression):  # noqa: ASYNC110 -- the page has no such event
                await asyncio.sleep(0.05)

    async def text(self, selector: str = "body") -> str:
        return str(await self.ask(f"document.querySelector({selector!r}).innerText"))


@contextmanager
def browser() -> Iterator[int]:
    """Starts one and gives its debugging port; ends it with everything it made."""
    program = shutil.which("chromium") or shutil.which("google-chrome")
    assert program, "the dashboard's tests need chromium: apt-get install chromium"
    root = ("--no-sandbox",) if os.geteuid() == 0 else ()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        process = subprocess.Popen(
            [program, *FLAGS, *root, f"--user-data-dir={folder}", "about:blank"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            yield _port(Path(folder) / "DevToolsActivePort", process)
        finally:
            process.terminate()
            process.wait()


def _port(told: Path, process: subprocess.Popen[bytes]) -> int:
    """Chromium chooses a free port and writes it down."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while not (told.exists() and told.read_text().count("\n")):
        assert process.poll() is None, f"chromium ended with {process.returncode}"
        assert time.monotonic() < deadline_s, "chromium did not get ready"
        time.sleep(0.05)
    return int(told.read_text().splitlines()[0])


@asynccontextmanager
async def tab(port: int) -> AsyncIterator[Page]:
    """A new tab of the browser that listens there."""
    root = f"http://127.0.0.1:{port}/json"
    async with aiohttp.ClientSession() as client:
        async with client.put(f"{root}/new?about:blank") as response:
            made = await response.json()
        async with client.ws_connect(made["webSocketDebuggerUrl"], max_msg_size=1 << 26) as socket:
            yield Page(socket)
        async with client.get(f"{root}/close/{made['id']}"):
            pass
