"""Reads a local cluster's identity."""

from tools.polling import eventually


async def identity(cluster):
    """As COORD_CLUSTER has it. The first leader chooses the UID a moment after its election."""

    async def known():
        status = await cluster.status("n1")
        return status and status.header.cluster_uid

    return f"local/{await eventually(known)}"
