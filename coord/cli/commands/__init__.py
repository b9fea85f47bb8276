"""One module per top-level `coordctl` command. `pause` is the smallest complete example."""
