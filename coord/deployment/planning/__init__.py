"""Compares the directory with the hosts: what has to change there, and what forbids it."""
