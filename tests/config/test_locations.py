"""coord.config.locations: the line of each key, after any kind of value."""

import tomllib

from coord.config.locations import line_of, locate

TEXT = '''\
# [not] = "a table"
a = """
b = 1 "quoted" \\""" ] {
"""
c.d = 1
"e f" = [ # ]
  "x = 1", '[',
  { g = 2 },
]

[[node]] # first
name = '#'
[node.labels]
h = """"quoted""""
[[node]]
  [ "node" . labels ]
i.j = {k = 1, l = "}"}
[z]
'''


def test_each_key_is_found_on_its_line() -> None:
    tomllib.loads(TEXT)
    assert locate(TEXT) == {
        ("a",): 2,
        ("c",): 5,
        ("c", "d"): 5,
        ("e f",): 6,
        ("node",): 11,
        ("node", 0): 11,
        ("node", 0, "name"): 12,
        ("node", 0, "labels"): 13,
        ("node", 0, "labels", "h"): 14,
        ("node", 1): 15,
        ("node", 1, "labels"): 16,
        ("node", 1, "labels", "i"): 17,
        ("node", 1, "labels", "i", "j"): 17,
        ("z",): 18,
    }


def test_a_key_without_a_line_gets_that_of_its_parent() -> None:
    lines = locate(TEXT)
    assert line_of(("node", 1, "labels", "i", "j", "k"), lines) == 17
    assert line_of(("nowhere", "x"), lines) == 0
