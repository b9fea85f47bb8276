"""Parsers for the times and time windows that people type. Ambiguous input is an error."""
