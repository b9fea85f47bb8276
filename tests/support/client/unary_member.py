"""The smallest member of docs/reference/protocol.md, for the conformance kit.

It has no TLS, does not check the cluster's identity, and does not end its work by force.
"""

import itertools
import os
import secrets
import signal
import threading
import time

import grpc

from coord.api.v1 import member_pb2, member_pb2_grpc

env = os.environ
endpoints = itertools.cycle(env["COORD_ENDPOINTS"].split(","))
channel = None
term = highest = stop_at = 0
worker = None
leaving = threading.Event()


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def call(timeout, **request):
    """Returns the reply or the status. After a failure, the next call goes to the next node."""
    global channel
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    channel = channel or grpc.insecure_channel(next(endpoints), options)
    try:
        stub = member_pb2_grpc.MemberServiceStub(channel)
        return stub.Heartbeat(member_pb2.HeartbeatRequest(**request), timeout=timeout)
    except grpc.RpcError as error:
        channel.close()
        channel = None
        return error.code()


def say(kind, term, at):
    print(kind, term, int(at * 1000), flush=True)


def work(mine):
    say("start", mine, time.time())
    while (at := time.time()) and term == mine and now() < stop_at:
        say("job", mine, at)
        time.sleep(0.02)
    time.sleep(int(env["CONFORMANCE_STOP_MS"]) / 1000)
    say("stop", mine, time.time())


def open_session():
    request = {"group": env["COORD_GROUP"], "member": env["COORD_MEMBER"]}
    request["request_id"] = secrets.token_hex(16)
    while isinstance(reply := call(2, open=request), grpc.StatusCode):
        if reply in (grpc.StatusCode.ABORTED, grpc.StatusCode.ALREADY_EXISTS):
            request["request_id"] = secrets.token_hex(16)
        if leaving.wait(0.3):
            raise SystemExit
    return reply.opened


def run_session(opened):
    global term, highest, stop_at, worker
    session, lease = {"session_id": opened.session_id}, opened.lease.ToMilliseconds() / 1000
    sent_at, released, index = {}, None, 0
    for sequence in itertools.count(1):
        sent_at[sequence] = now()
        reply = call(lease / 4, beat={**session, "sequence": sequence}, released=released)
        if reply == grpc.StatusCode.ABORTED:
            return
        if not isinstance(reply, grpc.StatusCode) and reply.roles.index >= index:
            index = reply.roles.index
            granted = reply.roles.owned[0].term if reply.roles.owned else 0
            if now() >= stop_at or granted != term or reply.release_requested:
                term = 0
            stop_at = sent_at[reply.ack.sequence] + lease * (
                0.75 - opened.max_clock_drift_ppm / 1e6
            )
            released = None
            if granted and not (worker and worker.is_alive()):
                if granted > highest and not reply.release_requested:
                    term, worker = granted, threading.Thread(target=work, args=[granted])
                    worker.start()
                else:
                    released = {**session, "slot_terms": [{"term": granted}]}
                highest = max(highest, granted)
        if leaving.wait(sent_at[sequence] + lease / 10 - now()):
            return


signal.signal(signal.SIGTERM, lambda *_: leaving.set())
while not leaving.is_set():
    opened = open_session()
    run_session(opened)
    term = 0
    if worker:
        worker.join()
    call(1, close={"session_id": opened.session_id})
