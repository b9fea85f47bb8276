"""Turns a cluster's directory into the units and files that each host should have."""
