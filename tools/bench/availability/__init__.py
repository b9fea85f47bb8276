"""Whole installations on imitated hosts, for the `availability` benchmark."""
