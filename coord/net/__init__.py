"""What nodes and clients share to use the network.

`addresses` parses and classifies addresses, and `sockets` listens on them. `grpc_events` is for
an event loop that has many streams.
"""
