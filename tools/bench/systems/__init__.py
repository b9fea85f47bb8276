"""One package for each benchmarked system. Read `base` and `registry` first.

Where they apply, modules have the same name in each package:

cluster     starts the system's nodes and finds their leader
member      one election candidate in its own process, so that it can be killed
heartbeats  1,000 members that only send heartbeats, for the `peers` benchmark
sessions    any number of such members, on shared connections too, for `members` and `scale`
writes      small writes and their watchers
"""
