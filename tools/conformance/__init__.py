"""The conformance kit: checks a client in any language. See docs/reference/conformance.md.

`runner` runs each of the `scenarios` as a `trial`: a few `member` processes in a new group on real
`nodes`. Each process talks through its own `relay`, which injects faults and fills a `record`.
`judge` finds the broken `rules` in the records, and `report` sums them up.
"""

import os

# gRPC reads this when it is imported, and would log each connection that a node closes.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
