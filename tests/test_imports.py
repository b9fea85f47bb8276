"""No module of coord or tools imports itself, directly or indirectly.

Imports inside functions and under TYPE_CHECKING count. The import contracts in pyproject.toml
ignore the latter.
"""

import graphlib

import grimp
import pytest


@pytest.mark.parametrize("package", ["coord", "tools"])
def test_there_is_no_import_cycle(package):
    graph = grimp.build_graph(package, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert len(imports) > 50
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        pytest.fail("import cycle: " + " <- ".join(error.args[1]))
