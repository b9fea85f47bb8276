"""Connects to servers, and queries and controls the one on this host. Start with `local`."""
