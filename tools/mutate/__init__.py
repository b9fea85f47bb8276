"""Measures the strength of the tests with generated mutants. See
docs/development/contributing.md."""
