"""Measures the strength of the tests with generated mutants. See docs/contributing.md."""
