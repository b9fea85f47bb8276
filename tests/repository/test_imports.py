"""No module of coord or tools imports itself, even indirectly, and the agent keeps its layers.

Imports inside functions and under TYPE_CHECKING count. The import contracts in pyproject.toml
ignore the latter.
"""

import graphlib
import tomllib
from pathlib import Path

import grimp
import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("package", ["coord", "tools"])
def test_there_is_no_import_cycle(package):
    graph = grimp.build_graph(package, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert len(imports) > 50
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        pytest.fail("import cycle: " + " <- ".join(error.args[1]))


@pytest.mark.parametrize("name", ["agent-layers", "agent-member-layers"])
def test_the_agent_keeps_its_layers_also_for_type_checkers(name):
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())
    contracts = {one["id"]: one for one in project["tool"]["importlinter"]["contracts"]}
    layers = [set(layer.split(" | ")) for layer in contracts[name]["layers"]]
    graph = grimp.build_graph("coord", cache_dir=None)
    containers = set(contracts[name]["containers"])
    assert not graph.find_illegal_dependencies_for_layers(layers, containers=containers)
