"""Stores single figures for the tables of docs/benchmarks.md, in the format of the results of bench.py."""

from __future__ import annotations

import collections
import json
import os

_rounds: collections.Counter[tuple[str, str]] = collections.Counter()


def report(row: str, value: float, side: str = "ours") -> None:
    """Appends a figure to the file RESULTS, if that is set. A further figure of the same row and side belongs to the next round."""
    if path := os.environ.get("RESULTS"):
        _rounds[row, side] += 1
        with open(path, "a", encoding="utf-8") as results:
            results.write(json.dumps({"round": _rounds[row, side], "side": side, "row": row, "value": value}) + "\n")
