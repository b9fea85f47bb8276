"""Which copies of a group's database may be promoted, and which can follow its primary.

Start with `rules`, which decides. `tracker` collects the facts for it: the primary's record on the
nodes (`group_record`), and evidence that the local data were not exchanged (`continuity`).
"""
