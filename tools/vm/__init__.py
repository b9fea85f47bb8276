"""Follows the manual on three virtual machines. Run it with `scripts/long/test-vms`."""
