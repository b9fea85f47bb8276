"""Code shared by the child processes that act as members or generate load.

`members` and `writes` also run in the environment of the other systems' client libraries, where
coord is not installed. They import only the standard library.
"""
