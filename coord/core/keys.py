"""Maps keys to slots, with the same result in every process, language and release.

An active-active group distributes its slots over its members, and clients distribute their keys
(accounts, tenants, devices) over the slots. All clients must compute the same slot for a key
without asking the cluster.
"""

import hashlib


def slot_for(key: str | bytes, slots: int) -> int:
    """Returns the slot that `key` belongs to, in a group with `slots` slots.

    This is the jump consistent hash (Lamping and Veach, 2014) of the key's unkeyed 8-byte BLAKE2b
    digest, read as a big-endian number. Text is encoded as UTF-8. When a group grows from n to n+1
    slots, only one key in n+1 moves, always to the new slot, whereas the digest modulo `slots`
    would move nearly all keys. It also needs no lookup table. Python's `hash` is unsuitable because
    it differs between processes.

    >>> slot_for("account-17", 8)
    5
    >>> slot_for("account-17", 9)
    5

    Raises ValueError if `slots` is less than 1.
    """
    if slots < 1:
        raise ValueError(f"a group has at least one slot, not {slots}")
    data = key.encode() if isinstance(key, str) else key
    return jump(int.from_bytes(hashlib.blake2b(data, digest_size=8).digest(), "big"), slots)


def jump(key: int, buckets: int) -> int:
    """The paper's algorithm for a 64-bit key, with its floating-point division, so that published
    implementations in other languages give the same answers."""
    bucket, following = -1, 0
    while following < buckets:
        bucket = following
        key = (key * 2862933555777941757 + 1) & 0xFFFF_FFFF_FFFF_FFFF
        following = int((bucket + 1) * (float(1 << 31) / float((key >> 33) + 1)))
    return bucket
