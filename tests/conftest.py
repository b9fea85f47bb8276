"""Options for the whole test suite."""
