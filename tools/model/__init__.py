"""The Spin model of failsafe mode, and the command that checks it."""
