"""What to do before the server starts: `rules` decides from what `facts` reads."""
