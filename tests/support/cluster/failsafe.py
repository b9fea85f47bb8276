"""Creates, reads and changes failsafe groups on real nodes."""

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.wire.states import decode_state
from tools.polling import eventually

TIMEOUT_S = 60
SERVICE = """
import sys, time, coord.sync

with coord.sync.Member(*sys.argv[1:], on_promote=lambda grant: print(grant.term, flush=True)):
    time.sleep(600)
"""


def group(name="payments", lease="1s", limit="1h"):
    return f'[[group]]\nname = "{name}"\nlease = "{lease}"\nfailsafe = "{limit}"\n'


async def admin(cluster, method, request):
    endpoint, credentials = cluster.endpoints[0], cluster._credentials
    async with (
        grpc.aio.secure_channel(endpoint, credentials)
        if credentials
        else grpc.aio.insecure_channel(endpoint)
    ) as channel:
        call = getattr(admin_pb2_grpc.AdminServiceStub(channel), method)
        return await call(request, timeout=TIMEOUT_S)


async def read_group(cluster, name="payments"):
    backup = await admin(cluster, "Backup", admin_pb2.BackupRequest())
    return decode_state(backup.state).groups.get(name)


async def until_ready(cluster, successors, name="payments"):
    """Waits until the primary has acknowledged and reached that many successors."""

    async def ready():
        if (found := await read_group(cluster, name)) is None:
            return None
        record = found.failsafe
        settled = record.version == record.confirmed == record.tested and not record.unreachable
        return settled and len(record.successors) == successors and record

    return await eventually(ready)


async def set_limit(cluster, seconds):
    found = (await admin(cluster, "GetGroup", admin_pb2.GetGroupRequest(name="payments"))).group
    found.spec.failsafe.FromSeconds(seconds)
    request = admin_pb2.UpdateGroupRequest(
        name="payments", spec=found.spec, generation=found.generation
    )
    await admin(cluster, "UpdateGroup", request)
