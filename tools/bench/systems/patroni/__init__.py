"""Patroni on etcd, for the `postgres` benchmark."""
