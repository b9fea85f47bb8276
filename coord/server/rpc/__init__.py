"""The gRPC plumbing that all services share.

Read `interceptor` first: it takes each call through `auth`, `admission` and `validation`, and
converts errors with `status`. `dispatch` runs admin calls here or on the leader, and `transport`
configures the grpcio server. This package imports none of the services.
"""
