"""A cluster's directory on a workstation, and its installation on the hosts.

`loading` reads the directory, `remote` surveys the hosts, `planning` compares the two, and
`rollout` changes the hosts. Read model.py and rollout/session.py first.
"""
