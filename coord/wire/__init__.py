"""Converts between the records of `coord.core` and protobuf messages.

`coord.core` does not import protobuf, whose messages are mutable, unhashable, and do not
distinguish an absent field from zero. Pickle is not used, because decoding untrusted bytes must
never run code.

- `records`: the codec that `commands` and `states` share, derived from type hints. Read it first.
- `commands`: log entries.
- `states`: snapshots.
- `api`, `schedule`, `replication`: the public API. It is a contract with other programs and does
  not mirror the records, so these conversions are written by hand, with defaults and limits.
- `warnings`: status warnings.
- `json`: the JSON form of public messages.
"""
