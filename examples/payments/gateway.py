"""A payment gateway with standbys. Start several; only the primary takes payments.

    python gateway.py gateway-1 --ledger payments.db

coord elects the primary. The shared ledger rejects writes from a gateway that was replaced but has
not noticed yet, so each payment is booked once even if a gateway is killed or frozen. The nodes'
addresses come from COORD_ENDPOINTS (host:port,host:port,...).
"""

import argparse
import json
import os
import signal
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import suppress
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
    """The shared database, fenced by term."""

    def __init__(self, path: Path) -> None:
        self._guard = SQLiteGuard(path, f"{GROUP}/0", timeout_ms=10_000)
        with suppress(sqlite3.OperationalError):  # It does not wait for a gateway that starts too.
            self._guard.connection.execute("PRAGMA journal_mode = WAL")
        self._guard.connection.executescript(
            """
            CREATE TABLE IF NOT EXISTS payments (
                id TEXT PRIMARY KEY, amount INTEGER, gateway TEXT, term INTEGER
            );
            CREATE TABLE IF NOT EXISTS account (balance INTEGER);
            INSERT INTO account SELECT 0 WHERE NOT EXISTS (SELECT * FROM account);
            """
        )

    def take_over(self, term: int) -> None:
        """Fence out all earlier primaries, including one that is frozen now."""
        self._guard.advance(term)

    def book(self, payment: str, amount: int, *, gateway: str, term: int) -> None:
        """Book a payment unless it is already booked, since clients retry.

        Raises StaleTerm, and books nothing, if a newer primary has written to the ledger.
        """
        with self._guard.writing(term) as database:
            booked = database.execute(
                "INSERT INTO payments VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING",
                (payment, amount, gateway, term),
            ).rowcount
            if booked:
                database.execute("UPDATE account SET balance = balance + ?", (amount,))


class PaymentHandler(BaseHTTPRequestHandler):
    """Handles POST /pay {"id": "...", "amount": 5}."""

    name: str
    member: coord.sync.Member
    ledger: Ledger

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        term = self.member.term()  # None unless this gateway is primary right now
        if term is None:
            return self.respond(503, {"error": "not the primary: ask coord who is"})
        try:
            self.ledger.book(order["id"], order["amount"], gateway=self.name, term=term)
        except StaleTerm as replaced:
            return self.respond(503, {"error": str(replaced)})
        return self.respond(200, {"paid": order["id"], "by": self.name})

    def respond(self, status: int, body: dict[str, Any]) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, format: str, *args: Any) -> None:
        """Do not log each request."""


def print_event(event: str, grant: coord.Grant) -> None:
    """Print a role change, with the time on the monotonic clock."""
    term = {"term": grant.term, "term_text": str(grant.term)}
    print(json.dumps({"event": event, **term, "at_ns": time.monotonic_ns()}), flush=True)


def write_claims(path: Path, get_term: Callable[[], int | None]) -> None:
    """Record when this gateway is primary, so that tests can detect overlapping primaries.

    A thread polls the term and keeps one line up to date for each: term, start, end. A real service
    does not need this.
    """
    file = os.open(path, os.O_RDWR | os.O_CREAT)

    def poll() -> None:
        held, since, offset = None, 0, os.fstat(file).st_size
        while True:
            before = time.monotonic_ns()
            term = get_term()
            if term != held:
                held, since, offset = term, time.monotonic_ns(), os.fstat(file).st_size
            elif term is not None:
                os.pwrite(file, b"%20d %20d %20d\n" % (term, since, before), offset)
            time.sleep(CLAIM_INTERVAL_S)

    threading.Thread(target=poll, daemon=True).start()


def main() -> None:
    parser = argparse.ArgumentParser(description="A payment gateway with standbys.")
    parser.add_argument("name", help="this gateway's member name")
    parser.add_argument(
        "--ledger", type=Path, default=Path("payments.db"), help="the shared database"
    )
    parser.add_argument("--host", default="127.0.0.1", help="the address that clients use")
    parser.add_argument("--port", type=int, default=0, help="default: any free port")
    parser.add_argument("--claims", type=Path, help="record in this file when it is primary")
    args = parser.parse_args()

    server = ThreadingHTTPServer((args.host, args.port), PaymentHandler)
    ledger = Ledger(args.ledger)
    PaymentHandler.name, PaymentHandler.ledger = args.name, ledger

    def promoted(grant: coord.Grant) -> None:
        ledger.take_over(grant.term)
        print_event("promoted", grant)

    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    with coord.sync.Member(
        GROUP,
        args.name,
        address=f"{args.host}:{server.server_port}",
        join_in_background=True,  # While the nodes are down, it still starts and answers 503.
        on_promote=promoted,
        on_demote=lambda grant: print_event("demoted", grant),
        stop_margin_ms=0,  # The ledger checks terms, so the gateway may use its whole lease.
        # After a restart it resumes its session instead of waiting for the old lease to expire.
        state_file=args.ledger.with_name(f"{args.name}.session"),
    ) as member:
        PaymentHandler.member = member
        if args.claims:
            write_claims(args.claims, member.term)
        server.serve_forever()


if __name__ == "__main__":
    main()
