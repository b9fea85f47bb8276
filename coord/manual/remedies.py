"""Finds the section of the manual that has the remedy for an alert or a warning code."""

import re
from typing import Final, NamedTuple

from coord.manual import manual_folder

PAGE: Final = "how-to/remedies.md"


class Remedy(NamedTuple):
    """A section of the page, below a `###` heading."""

    title: str
    text: str
    """In Markdown, without the heading."""

    @property
    def names(self) -> list[str]:
        """The codes and alerts that it covers, which are those in bold."""
        return re.findall(r"\*\*`(\w+)`\*\*", self.text)


def anchor_of(heading: str) -> str:
    """The fragment of a link to a heading, as code hosts derive it."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def read_remedies() -> dict[str, Remedy]:
    """The sections by warning code and by alert name. Reads the page, and raises OSError."""
    page = (manual_folder() / PAGE).read_text(encoding="utf-8")
    found = re.findall(r"^### ([^\n]+)\n(.*?)(?=^##|\Z)", page, re.MULTILINE | re.DOTALL)
    sections = (Remedy(title, text.strip()) for title, text in found)
    return {name: section for section in sections for name in section.names}
