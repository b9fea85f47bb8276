"""Benchmarks, run by scripts/bench. Read `__main__` first. README.md has the methods.

cases       one module for each benchmark
systems     how to start and load coord and each system that it is compared with
generators  the parts of the load generators that all systems share
publish     the run that docs/reference/performance.md publishes, with its tables and plots
"""
