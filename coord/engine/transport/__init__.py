"""TCP connections between nodes.

Read `peers` (dialing, handshake, keepalive) first; `connection` does the framing.
"""
