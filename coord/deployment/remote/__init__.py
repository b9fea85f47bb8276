"""Connections to the hosts, and what is asked or run through them."""
