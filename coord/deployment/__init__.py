"""A cluster's directory on a workstation, and its installation on the hosts."""
