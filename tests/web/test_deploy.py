"""The alerts and the Grafana dashboard in deploy/ are valid and use existing metrics."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from coord.core.slo import OUTAGE_NAMES
from coord.web.metrics import list_metrics
from tests.support.requirements import find_program, require
from tests.support.web.grafana import DEPLOY, GRAFANA, find_queries

ALERTS = DEPLOY / "prometheus/alerts.yml"


def promtool(*arguments: object) -> None:
    require("promtool")
    program = find_program("promtool")
    done = subprocess.run(
        [program, *map(str, arguments)], capture_output=True, text=True, cwd=ALERTS.parent
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_alerts_fire_when_they_should() -> None:
    promtool("test", "rules", "alerts_test.yml")


def test_alerts_select_every_unplanned_cause() -> None:
    selectors = re.findall(r'_total\{cause=~?"(.*?)"', ALERTS.read_text())
    assert set(selectors) == {"|".join(OUTAGE_NAMES)}


@pytest.mark.slow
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
