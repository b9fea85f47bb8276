"""Python code written for the previous release runs unchanged on this one."""

import importlib
import inspect
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import coord
from tests.support.releases import public_api
from tests.support.releases.recordings import PREVIOUS
from tools.reference.public_api import MODULES

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
ENDPOINTS = ["127.0.0.1:1"]
"""Never connected to: no member is entered and no client is called."""
REMOVED = re.findall(
    r"\w+",
    """
    Company Tenure Certificate certify sentence EARLY faults named PATIENCE_MS presented stale
    cut_off drill_with entrust follow hurry nodes ended gather gather_s said broken
    pool_factory tracker batch_window_s batches_sent leave note_heartbeat_interval stream
    stream_ended TIMEOUT_MS parse_headers stale_term_error BY_NAME BY_REASON after_change cause_text
    correct_legacy_error error_from_name reason_of rejected_at settles_request
    """,
)
"""What this release removes on purpose, with a step in the changelog."""


@pytest.fixture(scope="module")
def previous():
    """The previous release's description of its own API."""
    previous_release = PREVIOUS.installed
    output = subprocess.check_output(
        [sys.executable, "-P", public_api.__file__, *PREVIOUS.public_names],
        env=os.environ | {"PYTHONPATH": str(previous_release)},
    )
    description = json.loads(output)
    assert description["file"].startswith(str(previous_release))
    return description


def binding_error(function, *args, **keywords):
    """Python's first objection to the arguments. The last keyword keeps the body from running."""
    with pytest.raises(TypeError) as raised:
        function(*args, **keywords, no_such_keyword=None)
    return str(raised.value)


def function_differences(function, old):
    parameters = public_api.parameters(function)
    takes_any_keyword = any(kind == "VAR_KEYWORD" for _, kind, _ in parameters)
    if inspect.iscoroutinefunction(function) != old["async"]:
        yield "changed between def and async def"
    if sum(one[2] for one in parameters) > sum(one[2] for one in old["parameters"]):
        yield "has a new required parameter"
    for position, (name, kind, _) in enumerate(old["parameters"]):
        if name in REMOVED:
            continue
        if kind.startswith("VAR"):
            if kind not in [one[1] for one in parameters]:
                yield f"no longer takes *{name}"
        elif kind == "POSITIONAL_ONLY":
            if not any("POSITIONAL" in one[1] for one in parameters[position:]):
                yield f"takes no argument at position {position}"
        elif takes_any_keyword:
            names = [one[0] for one in parameters]
            if name not in (names if kind == "KEYWORD_ONLY" else names[position : position + 1]):
                yield f"lost or moved {name}"
        elif "no_such_keyword" not in binding_error(function, **{name: None}):
            yield f"does not accept {name}="
        elif kind == "POSITIONAL_OR_KEYWORD":
            # The parameter is filled by position + 1 arguments, and not by one fewer.
            before = binding_error(function, *[None] * position, **{name: None})
            at = binding_error(function, *[None] * (position + 1), **{name: None})
            if "multiple values" in before or "multiple values" not in at:
                yield f"moved {name} from position {position}"


def differences(value, old):
    if "parameters" in old:
        yield from function_differences(value, old)
    elif "members" in old:
        new = public_api.describe(value)
        if [field for field in new["fields"] if field in old["fields"]] != old["fields"]:
            yield f"has the fields {new['fields']} instead of {old['fields']}"
        if missing := set(old["bases"]) - set(new["bases"]):
            yield f"is no longer a {missing}"
        for name, member in old["members"].items():
            if name in REMOVED:
                continue
            if name not in new["members"]:
                yield f"has no {name}"
            elif member:
                yield from (f"{name} {text}" for text in differences(getattr(value, name), member))


def test_every_public_name_and_parameter_of_the_previous_release_still_works(previous):
    problems = []
    for path, old in previous["api"].items():
        module, name = path.split(":")
        if name in REMOVED:
            continue
        try:
            value = getattr(importlib.import_module(module), name)
        except (ImportError, AttributeError) as error:
            problems.append(f"{path}: {error}")
        else:
            problems += [f"{path} {text}" for text in differences(value, old)]
    assert len(previous["api"]) > 100
    assert not problems, "\n".join(problems)


def test_constructors_that_forward_their_options_accept_the_previous_ones(previous):
    connection = coord.SharedConnection(endpoints=ENDPOINTS)
    for name in set(previous["member_options"]).difference(REMOVED):
        assert "no_such_keyword" in binding_error(coord.sync.Member, "g", "m", **{name: None})
        if name not in ("endpoints", "tls", "token", "discover", "clock", "rng"):
            assert "no_such_keyword" in binding_error(connection.member, "g", "m", **{name: None})
    for name in previous["client_options"]:
        assert "no_such_keyword" in binding_error(coord.sync.Client, **{name: None})


def test_the_names_of_a_release_are_still_public_and_a_star_import_gives_them():
    current = set()
    for module in MODULES:
        namespace = {}
        exec(f"from {module} import *", namespace)
        current |= {f"{module}:{name}" for name in namespace}
    assert {path.split(":")[1] for path in set(PREVIOUS.public_names) - current} <= set(REMOVED)
