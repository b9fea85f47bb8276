"""Measures the strength of the tests with generated mutants. See
docs/development/contributing.md.

- Only functions are mutated. Annotations, decorators, calls of a logger and the wording of messages
  (string literals with a space) are left out.
- A mutant has one of mutmut's changes, or lacks a condition or a statement. See `operators.py`.
- A mutant runs against the tests that execute the changed statement, the likeliest first. It
  survives if they all pass, or have used up `--budget`.
- A failure or timeout counts only if the test then passes without the mutant and fails with it
  again. A test that fails without a mutant ends the run with an error.
- The first run records which statements each test runs, in ~/.cache/coord/mutate. An outdated
  record can cause a false survivor; `--refresh` records them again.
"""
