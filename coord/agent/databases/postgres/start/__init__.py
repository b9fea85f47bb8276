"""What to do before the server starts: `rules` decides from what `facts` reads.

`PostgresDriver._run_step` runs the resulting steps.
"""
