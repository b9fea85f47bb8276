"""Adapts the SDK to the process that it runs in. Nothing here knows about sessions or nodes.

`timers` and `change_signal` wake the event loop's tasks, and `loop_thread` is the event loop of the
blocking classes. `fork` and `green_threads` work around limits of gRPC.
"""
