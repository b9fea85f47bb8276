"""Virtual IPs: addresses that are on the primary's host and on no other.

`keeper` keeps a member's addresses as its supervisor wants them, through `interface`, which runs
`ip`, and `announce`, which tells the neighbours. `plan` says which addresses those are after a
reload.
"""
