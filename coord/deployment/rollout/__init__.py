"""The order of a deployment's steps, and the checks between them."""
