"""One module for each benchmark. `scripts/bench leader-kill` runs `leader_kill`.

A module defines `async def measure(quick, ...)`, which returns its results by name. Its other
parameters are the command-line options that it accepts. It may define `format_table(results)`.
The first line of its docstring is its summary in `--help`.
"""
