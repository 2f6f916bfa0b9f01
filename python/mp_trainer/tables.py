"""`mp runs table` as a function."""

import os
from collections.abc import Iterable, Mapping
from typing import Any, TypedDict, overload

from ._call import find_path
from ._display import warn
from ._hints import translate_message
from ._process import run_command
from .resulttypes import Model, Option

Statistic = TypedDict("Statistic", {"mean": float, "std": float | None})
ExcludedRun = TypedDict("ExcludedRun", {"run": str, "state": str, "reason": str})
Note = TypedDict("Note", {"text": str, "runs": list[str]})


class Parent(TypedDict):
    path: str
    run: str
    relation: str
    weights: str
    epoch: int
    update: int
    seed: int
    sha256: str
    options: dict[str, str]


class _OptionalRunFields(TypedDict, total=False):
    columns: dict[str, float]
    parents: list[Parent]


class RunResult(_OptionalRunFields):
    run: str
    seed: int
    clean: float
    robust: float | None
    validation: float | None


class _OptionalRowFields(TypedDict, total=False):
    columns: dict[str, Statistic]
    selection: str


class Row(_OptionalRowFields):
    options: dict[str, str]
    images: str
    weights: str
    threat: str
    attacks: str
    evaluation: str
    count: int
    clean: Statistic | None
    robust: Statistic | None
    validation: Statistic | None
    runs: list[RunResult]
    excluded: list[ExcludedRun]


class _OptionalTableFields(TypedDict, total=False):
    columns: list[str]
    superseded: list[ExcludedRun]


class Table(_OptionalTableFields):
    options: list[str]
    implied_options: list[str]
    rows: list[Row]
    excluded: list[ExcludedRun]
    notes: list[Note]


@overload
def table(selection: Model | Iterable[Model] | None = None, *, format: None = None, **options: Option) -> Table: ...
@overload
def table(selection: Model | Iterable[Model] | None = None, *, format: str, **options: Option) -> str: ...
def table(selection: Any = None, *, format: str | None = None, **options: Option) -> Table | str:
    """Returns the clean and worst-case robust accuracy of runs, averaged over seeds.

    selection is a run, a folder of runs, the name of a grid, or a list of these; by default, all runs.
    With format ("text", "csv", "markdown", "latex" or "json"), the result is a string.
    columns="attack", "eps" or ["attack", "eps"] gives each its own column of robust accuracy.
    """
    selected: list[Any] = []
    if selection is not None:
        selected = [selection] if isinstance(selection, (str, os.PathLike, Mapping)) else list(selection)
        if not selected:
            raise ValueError("selection is empty: omit it for a table of all runs")
    printed = run_command("runs table", [find_path(run) for run in selected], {"format": format, **options})
    for note in printed.get("notes") or ():
        warn(f"{', '.join(note['runs'][:3])}: {translate_message(note['text'])}")
    result: Table | str = printed if format is None else printed["formatted"]
    return result
