"""A payment gateway that runs several times over, and of which exactly one takes payments.

    python gateway.py gateway-1 --ledger payments.db

coord tells each gateway whether it is the primary; the ledger, which they share, refuses one that
has been replaced without knowing it yet. So a payment is booked once, whatever is killed or frozen.
The nodes' addresses come from COORD_ENDPOINTS (host:port,host:port,...).
"""

import argparse
import json
import os
import signal
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import coord
import coord.sync
from coord.errors import StaleTerm
from coord.fencing.sqlite import SQLiteGuard

GROUP = "payments"
CLAIM_INTERVAL_S = 0.005


class Ledger:
    """The one thing that must never be wrong."""

    def __init__(self, path: Path) -> None:
        self._guard = SQLiteGuard(path, f"{GROUP}/0", timeout_ms=10_000)
        self._guard.connection.executescript(
            """
            PRAGMA journal_mode = WAL;
            CREATE TABLE IF NOT EXISTS payments (
                id TEXT PRIMARY KEY, amount INTEGER, gateway TEXT, term INTEGER
            );
            CREATE TABLE IF NOT EXISTS account (balance INTEGER);
            INSERT INTO account SELECT 0 WHERE NOT EXISTS (SELECT * FROM account);
            """
        )

    def take_over(self, term: int) -> None:
        """From here on no earlier primary can book anything, not even one that was asleep."""
        self._guard.advance(term)

    def book(self, payment: str, amount: int, *, gateway: str, term: int) -> None:
        """Books a payment, unless it is booked already: a customer who heard no answer asks again.

        Raises StaleTerm, and books nothing, if a newer primary has written here.
        """
        with self._guard.writing(term) as database:
            booked = database.execute(
                "INSERT INTO payments VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING",
                (payment, amount, gateway, term),
            ).rowcount
            if booked:
                database.execute("UPDATE account SET balance = balance + ?", (amount,))


class Counter(BaseHTTPRequestHandler):
    """Where payments come in: POST /pay {"id": "...", "amount": 5}."""

    name: str
    member: coord.sync.Member
    ledger: Ledger

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        term = self.member.term()  # None unless this gateway is primary at this very moment
        if term is None:
            return self.answer(503, {"error": "not the primary: ask coord who is"})
        try:
            self.ledger.book(order["id"], order["amount"], gateway=self.name, term=term)
        except StaleTerm as replaced:
            return self.answer(503, {"error": str(replaced)})
        return self.answer(200, {"paid": order["id"], "by": self.name})

    def answer(self, status: int, body: dict[str, Any]) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, format: str, *args: Any) -> None:
        """Quiet: a line for each payment helps nobody."""


def tell(event: str, tenure: coord.Grant) -> None:
    """One line for each change of role. The time is this machine's steady clock."""
    print(
        json.dumps({"event": event, "term": tenure.term, "at_ns": time.monotonic_ns()}), flush=True
    )


def write_claims(path: Path, ask: Callable[[], int | None]) -> None:
    """Asks again and again, in a thread of its own, under which term the member is primary."""
    file = os.open(path, os.O_RDWR | os.O_CREAT)

    def watch() -> None:
        held, since, line = None, 0, os.fstat(file).st_size
        while True:
            before = time.monotonic_ns()
            term = ask()
            if term != held:
                held, since, line = term, time.monotonic_ns(), os.fstat(file).st_size
            elif term is not None:
                os.pwrite(file, b"%20d %20d %20d\n" % (term, since, before), line)
            time.sleep(CLAIM_INTERVAL_S)

    threading.Thread(target=watch, daemon=True).start()


def main() -> None:
    options = argparse.ArgumentParser(description="A payment gateway with standbys.")
    options.add_argument("name")
    options.add_argument("--ledger", type=Path, default=Path("payments.db"))
    options.add_argument("--host", default="127.0.0.1", help="this machine, as customers know it")
    options.add_argument("--port", type=int, default=0, help="default: any free one")
    options.add_argument("--claims", type=Path, help="write down here when this was the primary")
    chosen = options.parse_args()

    server = ThreadingHTTPServer((chosen.host, chosen.port), Counter)
    ledger = Ledger(chosen.ledger)
    Counter.name, Counter.ledger = chosen.name, ledger

    def promoted(tenure: coord.Grant) -> None:
        ledger.take_over(tenure.term)
        tell("promoted", tenure)

    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    with coord.sync.Member(
        GROUP,
        chosen.name,
        address=f"{chosen.host}:{server.server_port}",
        on_promote=promoted,
        on_demote=lambda tenure: tell("demoted", tenure),
        # Killed and started again, it is the same gateway: it need not wait for its old lease.
        state_file=chosen.ledger.with_name(f"{chosen.name}.session"),
    ) as member:
        Counter.member = member
        if chosen.claims:
            write_claims(chosen.claims, member.term)
        server.serve_forever()


if __name__ == "__main__":
    main()
