"""`coordctl restore-cluster`: replaces a deployed cluster that has lost its majority."""
