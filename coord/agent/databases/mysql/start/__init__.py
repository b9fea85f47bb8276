"""What to do before the server starts: `rules` decides, and `startup` runs the steps."""
