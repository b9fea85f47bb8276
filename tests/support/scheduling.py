"""A pytest plugin that mixes the files whose tests mostly wait with those that only compute."""

from collections import Counter, defaultdict

SERVERS_WITHIN = 0.8
"""Files with servers are the longest, so they start within this share of the slow ones."""


def pytest_collection_modifyitems(items):
    """Spreads each folder's slow files over the run, those with the most tests first. Fast files
    fill the gaps at its end."""
    sizes = Counter(item.path for item in items)
    servers, series = files_with(items, "needs", "databases"), defaultdict(list)
    for file in sorted(servers | files_with(items, "slow"), key=lambda one: (-sizes[one], one)):
        series[file.parent, SERVERS_WITHIN if file in servers else 1].append(file)
    positions = {
        file: end * (number + 0.5) / len(files)
        for (_, end), files in series.items()
        for number, file in enumerate(files)
    }
    items.sort(key=lambda item: positions.get(item.path, 1))


def files_with(items, *markers):
    return {item.path for item in items if any(map(item.get_closest_marker, markers))}
