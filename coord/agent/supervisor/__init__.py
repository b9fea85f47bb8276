"""Decides, without I/O, what happens to a member's program. Start with `machine.py`."""
