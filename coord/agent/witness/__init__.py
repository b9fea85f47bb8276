"""The witness: detects the exit of local members and reports it, so that failover need not wait for
the lease.

Start with `monitor`. `registry` persists its state, `reporter` sends the reports, and `pending`
keeps them until a node has accepted them.
"""
