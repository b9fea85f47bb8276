"""The code that tests share. A test imports from here, never from another test or a conftest.py.

Each subpackage has the name of the test folder that mainly uses it.
"""
