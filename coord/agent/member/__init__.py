"""Runs one supervised member: the I/O around its supervisor. Start with `managed.py`."""
