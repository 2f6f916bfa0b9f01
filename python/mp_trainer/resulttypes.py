"""The types of the arguments and results of mp_trainer's functions."""

import os
from collections.abc import Callable
from typing import Any, TypedDict

Path = str | os.PathLike[str]

# The types name the main fields of each result. Accuracies are percentages.
Robust = TypedDict("Robust", {"images": int, "top1": float, "clean_top1": float})
ClassMetrics = TypedDict(
    "ClassMetrics", {"name": str, "support": int, "precision": float, "recall": float, "f1": float, "auc": float | None}
)


class _Unreadable(TypedDict, total=False):
    error: str  # why the image is unreadable; the lists are then empty


class Prediction(_Unreadable):
    image: str
    path: str
    labels: list[int]
    classes: list[str]
    probabilities: list[float]


ClassAccuracy = TypedDict("ClassAccuracy", {"name": str, "support": int, "clean_top1": float, "top1": float})
Mistake = TypedDict(
    "Mistake",
    {
        "image": str,
        "path": str,
        "split": str,
        "class": str,
        "class_probability": float,
        "predicted": str,
        "probability": float,
    },
)


class _AdversarialRun(TypedDict, total=False):
    robust: Robust  # on the held-out training images, if the run has any


class Run(_AdversarialRun):
    directory: str
    checkpoint: str
    best_top1: float
    best_top5: float
    epochs: int
    seconds: float
    sha256: str


Model = Run | Path
# A path, a pair of tensors or arrays (images, labels), a Dataset, a Hugging Face dataset, or a dict of these by split.
Data = Any
Function = Path | Callable[..., Any]  # a built-in name, a value such as FILE.py:NAME, or the function itself
Option = Any  # a number, a string, a path, a model, or a list of these


class Evaluation(TypedDict):
    top1: float
    top5: float
    loss: float
    balanced_accuracy: float
    macro_f1: float
    auc: float | None  # from 0 to 1
    calibration_error: float
    per_class: list[ClassMetrics]
    images: int
    split: str


class Attack(TypedDict):
    attack: str
    norm: str
    eps: float
    images: int
    clean_top1: float
    top1: float  # robust_top1, except for the course's attack
    robust_top1: float  # correct before and after the attack
    attacked_top1: float
    success: float
    worst_class: ClassAccuracy
    per_class: list[ClassAccuracy]


class Attacks(list[Attack]):
    """The rows of the attacks. worst_cases has the accuracy, as top1, under all attacks that share a threat model.

    With several norms, unions has each model's accuracy under all of them, and under each one as threats.
    """

    worst_cases: list[dict[str, Any]]
    unions: list[dict[str, Any]]


class Predictions(list[Prediction]):
    """An entry for each image, in order. skipped lists the unreadable ones, each with the reason."""

    skipped: list[str]
