"""Generated code for the formats that nodes write to disk and send to each other.

`scripts/gen_protos` generates it from `proto/coord/store`, and it is committed. The formats are
private to coord, but may only be extended, because a node must read what an older version wrote.
`coord.wire.commands` and `coord.wire.states` convert them to and from the records of `coord.core`.
"""

import warnings

# Early releases of protobuf 6 warn about code generated for protobuf 5, although it works.
warnings.filterwarnings("ignore", r"Protobuf gencode version .* older .* at coord/store/")
