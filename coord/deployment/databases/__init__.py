"""A database's settings in a cluster's directory, and those with which applications connect."""
