"""The example programs of a release, and the Python recipes of its manual."""

import ast
import io
import re
import tarfile
from functools import cache
from pathlib import Path

ARCHIVE = "programs.tar.xz"


def pack_programs(root: Path) -> bytes:
    """A recipe is named by the comment in its first line, or else by its page and position."""
    sources = {str(one.relative_to(root)): one.read_text() for one in root.glob("examples/*/*.py")}
    for page in (root / "README.md", *root.glob("docs/**/*.md")):
        if page.name == "python-api.md":  # Its blocks are signatures.
            continue
        blocks = re.findall(r"^```python\n(.*?)^```", page.read_text(), re.M | re.S)
        for position, block in enumerate(blocks):
            named = re.match(r"# (\S+\.py)\n", block)
            name = named[1] if named else f"{page.stem}-{position}.py"
            assert name not in sources, f"two recipes are named {name}"
            sources[name] = block
    sources["docstrings.py"] = f"DOCSTRINGS = {list(_docstrings_with_examples(root))!r}\n"
    return pack_sources(sources)


def pack_sources(sources: dict[str, str]) -> bytes:
    """An archive of these texts, by name. Equal sources give equal bytes."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz") as archive:
        for name, source in sorted(sources.items()):
            info = tarfile.TarInfo(name)
            info.size = len(source.encode())
            archive.addfile(info, io.BytesIO(source.encode()))
    return packed.getvalue()


def _docstrings_with_examples(root):
    for path in sorted(root.glob("coord/client/**/*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            text = node.value if isinstance(node, ast.Constant) else None
            if isinstance(text, str) and re.search(r"(>>>|\.\.\.) .*coord\.", text):
                yield text


@cache
def read_programs(release) -> dict[str, str]:
    with tarfile.open(release.folder / ARCHIVE) as archive:
        return {one.name: archive.extractfile(one).read().decode() for one in archive}
