"""Run one Redis server that Sentinel monitors, and poll its role.

Arguments: GROUP member-NUMBER LEASE_MS PORT SERVER DIRECTORY
"""

import ctypes
import os
import signal
import subprocess
import time

import redis

from tools.bench.generators.members import parse_arguments, print_event

HOST = "127.0.0.1"
POLL_S = 0.005
POLLS_PER_LEASE = 200
"""With a long lease, polling less often saves CPU and adds at most 0.5 % to a failover."""
PR_SET_PDEATHSIG = 1


def get_primary_port(group: str) -> int:
    """Ask a sentinel for the primary's port."""
    for address in os.environ["COORD_ENDPOINTS"].split(","):
        host, port = address.split(":")
        try:
            found = redis.Redis(host, int(port)).execute_command(  # type: ignore[no-untyped-call]
                "SENTINEL", "GET-MASTER-ADDR-BY-NAME", group
            )
            return int(found[1])
        except redis.RedisError:
            continue
    raise SystemExit("no sentinel answers")


def main() -> None:
    args = parse_arguments()
    port, program, folder = int(args.extra[0]), *args.extra[1:]
    leader = get_primary_port(args.group)
    subprocess.Popen(
        [
            *(program, "--bind", HOST, "--port", str(port), "--dir", folder),
            *("--save", "", "--repl-diskless-sync-delay", "0"),
            *(("--replicaof", HOST, str(leader)) if leader != port else ()),
        ],
        stdout=subprocess.DEVNULL,
        preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL),
    )
    server, before = redis.Redis(HOST, port), b""
    while True:
        try:
            role, *rest = server.execute_command("ROLE")  # type: ignore[no-untyped-call]
        except redis.RedisError:
            role, rest = before, []
        if role != before and (role == b"master" or rest[2:3] == [b"connected"]):
            print_event("joined" if role == b"slave" else "promoted")
            before = role
        time.sleep(max(POLL_S, args.lease_s / POLLS_PER_LEASE))


if __name__ == "__main__":
    main()
