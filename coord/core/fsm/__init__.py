"""The replicated state machine. Start at `machine.apply`.

`transfers`, `admin` and `restore` hold the command handlers, which change the state through a
`transaction.Transaction`.

The error messages and audit entries written here are part of the replicated state and its digest.
Old and new nodes of a cluster must produce the same text, so rewording one needs a new feature
level.
"""
