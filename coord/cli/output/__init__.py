"""Text output of `coordctl`. Start with `render` (tables, units) and `errors` (exit codes)."""
