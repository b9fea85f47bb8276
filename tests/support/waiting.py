"""Waits for a state of objects in the test's own process."""

from functools import partial

from tools.polling import eventually

until = partial(eventually, interval_s=0.002)
"""Such a condition is cheap, and may hold only briefly."""
