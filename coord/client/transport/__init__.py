"""How a client reaches the nodes.

`channel` opens one connection and `pool` keeps one for each node. `endpoints` chooses the next node
among the configured addresses and those in `directory`. `stream` carries a member's heartbeats, on
the schedule of `hedging` if a node does not answer. `survey` and `binding` keep a client on its own
cluster, and `credentials` keeps its certificates and token current.
"""
