"""The list of model checks. The searches themselves are in `scripts/long/model-check`."""

import re
from pathlib import Path

from tools.model import checks


def test_each_rule_of_the_vouching_model_is_removed_in_one_check():
    model = Path(checks.__file__).with_name("vouching.pml").read_text()
    rules = set(re.findall(r"(?:HAS|REQUIRE)\(([A-Z_]+)", model))
    assert sorted(check.without for check in checks.VOUCHING if check.without) == sorted(rules)
