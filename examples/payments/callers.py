"""Plain HTTP clients that pay continuously. They know nothing of coord, and never retry.

    python callers.py 127.0.0.1:8080

The address is that of a router, which holds their requests while no gateway serves.
"""

import argparse
import http.client
import json
import signal
import sys
import threading
import time
import uuid

TIMEOUT_S = 30


def pay(address: str, payment: str) -> bool:
    """After False it is unknown whether the payment was booked."""
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    try:
        connection.request("POST", "/pay", json.dumps({"id": payment, "amount": 1}))
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def run_caller(address: str, pause_s: float, closing: threading.Event) -> None:
    while not closing.wait(pause_s):
        payment, started = str(uuid.uuid4()), time.monotonic()
        paid = pay(address, payment)
        took_ms = round((time.monotonic() - started) * 1000, 1)
        result = {"paid": payment if paid else None, "failed": int(not paid), "ms": took_ms}
        sys.stdout.write(json.dumps(result) + "\n")
        sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser(description="Send payments to one address.")
    parser.add_argument("address", help="host:port")
    parser.add_argument("--callers", type=int, default=4, help="concurrent clients")
    parser.add_argument("--pause", type=float, default=0.02, help="seconds between payments")
    args = parser.parse_args()
    closing = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: closing.set())
    callers = [
        threading.Thread(target=run_caller, args=(args.address, args.pause, closing))
        for _ in range(args.callers)
    ]
    for caller in callers:
        caller.start()
    for caller in callers:
        caller.join()


if __name__ == "__main__":
    main()
