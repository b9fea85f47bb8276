"""Connects to servers, and creates and controls the one on this host. Start with `local`."""
