"""MemberService: sessions, heartbeats and role updates.

Read `service` for the path of a heartbeat, then `outbox` for the path of its ack. `sessions` turns
opens, releases and closes into commands, and `unary` serves members that have no stream.
"""
