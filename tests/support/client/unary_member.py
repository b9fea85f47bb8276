"""A minimal member without a stream, for the conformance kit. It uses one node and one session."""

import itertools
import os
import secrets
import threading
import time

import grpc

from coord.api.v1 import member_pb2, member_pb2_grpc

env = os.environ
channel = grpc.insecure_channel(
    env["COORD_ENDPOINTS"].split(",")[0], [("grpc.enable_http_proxy", 0)]
)
call = member_pb2_grpc.MemberServiceStub(channel).Heartbeat
names = {"group": env["COORD_GROUP"], "member": env["COORD_MEMBER"]}
opened = call(member_pb2.HeartbeatRequest(open={**names, "request_id": secrets.token_hex()})).opened
granted = stop_at = stopped = 0


def send_heartbeats():
    global granted, stop_at
    session = {"session_id": opened.session_id}
    for sequence in itertools.count(1):
        sent = time.time()
        released = {**session, "slot_terms": [{"term": stopped}]} if stopped else None
        beat = {**session, "sequence": sequence}
        reply = call(member_pb2.HeartbeatRequest(beat=beat, released=released))
        stop_at = sent + 0.7 * opened.lease.seconds
        owned = () if reply.release_requested else reply.roles.owned
        granted = owned[0].term if owned else 0
        time.sleep(0.3)


def say(kind, term, at):
    print(kind, term, int(at * 1000), flush=True)


threading.Thread(target=send_heartbeats).start()
while True:
    if (term := granted) > stopped:
        say("start", term, time.time())
        while (at := time.time()) < stop_at and granted == term:
            say("job", term, at)
            time.sleep(0.02)
        time.sleep(int(env["CONFORMANCE_STOP_MS"]) / 1000)
        say("stop", term, time.time())
        stopped = term
    time.sleep(0.02)
