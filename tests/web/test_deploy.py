"""The alerts and the Grafana dashboard in deploy/ are valid and use existing metrics."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from coord.core.slo import OUTAGE_NAMES
from coord.web.metrics import list_metrics
from tests.requirements import find_program, require

DEPLOY = Path(__file__).parents[2] / "deploy"
ALERTS = DEPLOY / "prometheus/alerts.yml"
GRAFANA = DEPLOY / "grafana/coord.json"


def promtool(*arguments: object) -> None:
    require("promtool")
    program = find_program("promtool")
    done = subprocess.run(
        [program, *map(str, arguments)], capture_output=True, text=True, cwd=ALERTS.parent
    )
    assert done.returncode == 0, done.stdout + done.stderr


def find_queries(node: Any) -> Iterator[str]:
    """Yield every query in the Grafana dashboard."""
    if isinstance(node, dict):
        yield from (value for key, value in node.items() if key == "expr")
        for value in node.values():
            yield from find_queries(value)
    elif isinstance(node, list):
        for value in node:
            yield from find_queries(value)


def test_alerts_fire_when_they_should() -> None:
    promtool("test", "rules", "alerts_test.yml")


def test_alerts_select_every_unplanned_cause() -> None:
    selectors = re.findall(r'cause=~?"(.*?)"', ALERTS.read_text())
    assert set(selectors) == {"|".join(OUTAGE_NAMES)}


def test_every_grafana_query_is_valid(tmp_path: Path) -> None:
    queries = [
        query.replace("$__rate_interval", "1m").replace("$job", "coord").replace("$group", ".*")
        for query in find_queries(json.loads(GRAFANA.read_text()))
    ]
    assert len(queries) > 15
    rules = [{"record": f"query_{index}", "expr": query} for index, query in enumerate(queries)]
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "queries", "rules": rules}]}))
    promtool("check", "rules", file)


def test_alerts_and_dashboard_name_only_metrics_that_exist() -> None:
    existing = {
        metric.name + suffix
        for metric in list_metrics()
        for suffix in (("_bucket", "_sum", "_count") if metric.type == "histogram" else ("",))
    }
    for file in (ALERTS, GRAFANA):
        named = set(re.findall(r"\bcoord_\w+", file.read_text()))
        assert named <= existing, named - existing
