"""The single files of a cluster's directory: reading and changing them, and what git gets."""
