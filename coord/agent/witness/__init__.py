"""The witness: detects the exit of local members and reports it, so that failover need not wait for
the lease.

Start with `monitor`. `registry` persists its state, and `reporter` sends the reports.
"""
