"""Locks for short jobs: `coord.lock` and `coord.sync.lock`.

Each use of a lock is a `Member` of its own, which has all the rules of leases. It runs in the SDK's
background event loop, also for asyncio programs, so that all threads and event loops of a process
share their connections, and a busy event loop delays no heartbeat.

`aio.py`, `sync.py` and `blocks.py` have the `with` statements, and `use.py` acquires and releases.
`jobs.py` finds what a release waits for by default, and `deadlocks.py` what it cannot wait for.
`connections.py` keeps connections open between uses. `opening.py` and `holders.py` also serve
`coordctl lock`.
"""
