"""Mutation tests of the checkers: each mutant disables one safeguard and must be detected.

Read `base` for the definition of a mutant, then `catalog` for how they are found and run.
"""
