"""The Spin models of failsafe mode and vouching, and the command that checks them."""
