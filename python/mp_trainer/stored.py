"""`mp runs results` as a function."""

from __future__ import annotations

import warnings
from typing import Any, TypedDict

from .api import Model, Option, _path, _run


class StoredResult(TypedDict):
    id: str
    kind: str
    state: str
    time: str
    weights: str
    dataset: str
    lines: list[dict[str, Any]]
    file: str
    sheets: list[dict[str, str]]


def results(run: Model, *, only_current: bool = True, **options: Option) -> list[StoredResult]:
    """Returns the evaluations, attacks, certificates, explanations and benchmarks of a run, oldest first.

    With only_current=False, it includes those that are outdated, superseded or withdrawn.
    """
    listing = _run("runs results", [_path(run)], options)
    for problem in listing["problems"]:
        warnings.warn(problem, stacklevel=2)
    return [result for result in listing["results"] if result["state"] == "current" or not only_current]
