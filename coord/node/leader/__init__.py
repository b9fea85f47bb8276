"""What only the leader does: batch heartbeats, run the planner, and propose commands.

role             `Leader`, which every node has: it begins and ends leaderships
leadership       the state and the work of one leadership: read this first
member_reports   what a leadership knows about sessions beyond the replicated state
bootstrap        founds the cluster, creates configured groups, raises the feature level
rollback_check   lets clients' receipts reveal a rollback before terms are granted
proposer         proposes commands, and collects the leader's other output
"""
