"""What a run has stored: its results and its curves."""

from typing import Any, TypedDict

from ._call import find_path
from ._display import shorten_tracebacks, warn
from ._process import run_command
from .resulttypes import Model, Option

# The columns of history by the fields of the logs. They are named as in a report's epochs.csv.
_EPOCH_COLUMNS = {
    "update": "update",
    "loss": "train_loss",
    "top1": "train_top1",
    "top5": "train_top5",
    "seconds": "train_seconds",
    "images_per_second": "images_per_second",
}
_VALIDATION_COLUMNS = {
    "loss": "val_loss",
    "top1": "val_top1",
    "top5": "val_top5",
    "balanced_accuracy": "val_balanced_accuracy",
    "macro_f1": "val_macro_f1",
}
_ROBUST_COLUMNS = {"loss": "robust_loss", "top1": "robust_top1"}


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


@shorten_tracebacks
def results(run: Model, *, only_current: bool = True, **options: Option) -> list[StoredResult]:
    """Returns the evaluations, attacks, certificates, explanations and benchmarks of a run, oldest first.

    With only_current=False, it includes those that are outdated, superseded or withdrawn.
    """
    listing = run_command("runs results", [find_path(run)], options)
    for problem in listing["problems"]:
        warn(problem)
    return [result for result in listing["results"] if result["state"] == "current" or not only_current]


@shorten_tracebacks
def history(run: Model, *, steps: bool = False, **options: Option) -> list[dict[str, Any]]:
    """Returns a run's curves as rows for pandas.DataFrame: one for each epoch, or with steps=True for each logged step.

    Accuracies are percentages, and what was not measured is None. Epochs that a resume has repeated appear once.
    """
    logged = run_command("runs results", [find_path(run)], {**options, "print_history": True})
    if logged["unsupervised"]:
        for record in [*(logged["steps"] or ()), *(logged["epochs"] or ()), *(logged["validations"] or ())]:
            record.update(top1=None, top5=None)
    if steps:
        return _align([_flatten_scalars(step) for step in logged["steps"] or ()])

    rows: dict[int, dict[str, Any]] = {}
    for epoch in logged["epochs"] or ():
        rows[epoch["epoch"]] = _flatten_scalars(_rename(epoch, _EPOCH_COLUMNS | {"scalars": "scalars"}))
    for validation in logged["validations"] or ():
        row = rows.setdefault(validation["epoch"], {})
        row |= _rename(validation, _VALIDATION_COLUMNS) | _rename(validation.get("robust", {}), _ROBUST_COLUMNS)
    return _align([{"epoch": epoch} | rows[epoch] for epoch in sorted(rows)])


def _rename(record: dict[str, Any], columns: dict[str, str]) -> dict[str, Any]:
    return {column: record[field] for field, column in columns.items() if field in record}


def _flatten_scalars(record: dict[str, Any]) -> dict[str, Any]:
    """Gives each value that a training method logs a column of its own."""
    scalars = record.pop("scalars", {})
    return record | {f"method_{name}": value for name, value in scalars.items()}


def _align(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Gives all rows the same columns."""
    columns = dict.fromkeys(column for row in rows for column in row)
    return [columns | row for row in rows]
