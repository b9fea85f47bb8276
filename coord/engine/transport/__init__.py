"""TCP connections between nodes.

Read `peers` (dialing, handshake, keepalive) first; `connection` does the framing, and
`fragments` keeps large messages from delaying the others.
"""
