"""Reads the code blocks of a guide, so that a test runs exactly what the page shows."""

from __future__ import annotations

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
# The address of ChronosDB in all guides.
ADDRESS = "127.0.0.1:9092"


class Guide:
    """A page of the manual. `replacements` maps its addresses to those of the test."""

    def __init__(self, path: str, replacements: dict[str, str]) -> None:
        self.path, self.text = path, (DOCS / path).read_text()
        for shown, own in replacements.items():
            assert shown in self.text, f"{path} does not have {shown}"
            self.text = self.text.replace(shown, own)

    def blocks(self, language: str) -> list[str]:
        """Returns the code blocks in a language."""
        return re.findall(rf"^```{language}\n(.*?)^```", self.text, re.DOTALL | re.MULTILINE)

    def block(self, language: str) -> str:
        """Returns the only code block in a language."""
        found = self.blocks(language)
        assert len(found) == 1, f"{self.path} has {len(found)} blocks of {language}, and the test expects one"
        return found[0]

    def commands(self) -> list[tuple[str, str]]:
        """Returns the commands of the `console` blocks, each with the output that the page shows."""
        return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(self.blocks("console")), re.MULTILINE)
