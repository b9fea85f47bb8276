"""Keeps scheduled events running on the primary, and only there. Start with `scheduler`."""
