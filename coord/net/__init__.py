"""Network addresses: `addresses` parses and classifies them, and `sockets` listens on them."""
