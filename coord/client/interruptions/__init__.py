"""Protects a lease while its member is held up, and explains a lease that was lost that way.

`blocked_loop` deals with a blocked event loop, `stalls` with a process that does not get to run,
and `pauses` with a paused machine.
"""
