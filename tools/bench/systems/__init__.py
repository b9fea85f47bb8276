"""One package for each benchmarked system. Read `base` and `registry` first.

Where they apply, modules have the same name in each package:

cluster     starts the system's nodes and finds their leader
member      one election candidate in its own process, so that it can be killed
sessions    many members that only send heartbeats, on shared connections too
writes      small writes and their watchers
"""
