"""TLS files as nodes and clients read them. Uses only the standard library, to keep clients small.

- `pem`: cleans up PEM files, so that gRPC's BoringSSL accepts what OpenSSL accepts.
- `openssl`: SSL contexts from file contents, and a handshake in memory that tests them.
- `der`: the fields of a certificate that the ssl module does not tell.
- `nodes_ca`: which CAs a node's certificate may come from.
- `expiry`: when certificates expire.
- `names`: whether a certificate's names cover a host.
"""
