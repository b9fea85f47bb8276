"""The error that ends a run of the kit without a verdict."""


class BadExecutable(Exception):
    """A client's executable cannot run, or does not follow the contract."""
