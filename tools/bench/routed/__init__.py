"""The parts of `callers`: services behind a proxy, and the callers that use them."""
