"""Generated code for the public gRPC API.

`scripts/gen_protos` generates it from `proto/coord/api`. It is committed, so that running coord
needs no protobuf compiler. Read the .proto files instead: they document each RPC, who may call it
and how it can fail. Fields are only added; a released field keeps its number and meaning.
`coord.wire.api` converts these messages to and from the records of `coord.core`.
"""

import warnings

# Early releases of protobuf 6 warn about code generated for protobuf 5, although it works.
warnings.filterwarnings("ignore", r"Protobuf gencode version .* older .* at coord/api/")
