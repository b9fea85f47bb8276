"""The simulated environment: time, randomness, disks, the network and host kernels.

Read `clock` first: everything in a run is an event of its `World`.
"""
