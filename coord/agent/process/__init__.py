"""Process control: the guardian, the agent's client for it, and Linux helpers.

Start with `guardian` (the protocol) and `jobs` (its logic). The parent and the guardians run
without site-packages, so this file and the modules that they load must not import third-party code.
"""
