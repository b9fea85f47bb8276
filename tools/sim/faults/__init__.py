"""The faults and operator actions that a run injects.

`catalog` lists them with their weights; `context` defines what a fault is and what it can access.
"""
