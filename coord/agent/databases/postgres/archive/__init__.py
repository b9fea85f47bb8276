"""Keeps the WAL archive complete across changes of role.

With archive_mode = on, only the primary archives. A standby marks each segment as archived when it
has received it, and a rewind or a clone discards the marks of a former primary. So PostgreSQL alone
loses whatever a primary had not archived when its role ended.

Here every member records which files are known to be archived. Standbys retain the others, and a
former primary keeps copies of them. The primary gives all of these to its server's archiver. The
agent never runs archive_command itself, so any command or archive_library works.
"""
