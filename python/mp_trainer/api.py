"""mp's commands as functions.

Keyword arguments are flags: batch_size=64 is --batch-size 64. Results are the commands' JSON output.
"""

from __future__ import annotations

import collections
import hashlib
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypedDict

from ._method.options import attack_flags, method_flags
from .inputs import ImageArguments, write_class_weights
from .launch import program

if TYPE_CHECKING:
    from PIL import Image
    from torch import Tensor, nn

    from .exported import Exported

Path = str | os.PathLike[str]

_BAD_INPUT = 64  # mp's exit status
_MAX_ARGUMENTS = 16  # more paths might exceed the length of a command line
# one flag for each item of a list, because an item may contain commas
_REPEATED = ("checkpoint", "extra_data", "filter", "job")

# The types name the main fields of each result. Accuracies are percentages.
Robust = TypedDict("Robust", {"images": int, "top1": float, "clean_top1": float})
ClassMetrics = TypedDict(
    "ClassMetrics", {"name": str, "support": int, "precision": float, "recall": float, "f1": float, "auc": float | None}
)
Prediction = TypedDict(
    "Prediction", {"image": str, "path": str, "labels": list[int], "classes": list[str], "probabilities": list[float]}
)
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
Function = Path | Callable[..., Any]  # a built-in name, a value such as FILE.py:NAME, or the function itself
Option = Model | int | float | bool | Iterable[Model | float] | None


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
    """The predictions for the readable images, in order. skipped lists the other images, each with the reason."""

    skipped: list[str]


class Error(RuntimeError):
    """A command failed with this message.

    exit_code is 64 for bad input, 85 for a run that was stopped and can be resumed, and otherwise 1.
    """

    def __init__(self, message: str, exit_code: int = 1) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def train(
    data: Path | None = None,
    model: Path | nn.Module | None = None,
    *,
    class_weights: Path | Mapping[Any, float] | None = None,
    training_method: Path | Callable[..., Tensor] | None = None,
    hyperparameters: Mapping[str, Any] | str | None = None,
    teacher: Model | nn.Module | None = None,
    **options: Option,
) -> Run:
    """Trains a built-in model, a Hugging Face model or a copy of a module, and prints progress.

    load returns the trained module.

    class_weights is "balanced", a file, or a dict by class name or index.
    training_method is a function of a Shard, or a value of --training-method. A module as teacher gets images
    normalized as export describes.

    On KeyboardInterrupt the run saves a checkpoint before the exception propagates; train(resume=RUN) continues it.
    If job is a file with a grid, the result is instead a dict whose "runs" lists the name, values, state and directory
    of each run.
    """
    if isinstance(model, Mapping):
        raise TypeError(
            "model is a run: pass it as init=run to start from its weights, or as resume=run to continue it"
        )
    if model is not None and not isinstance(model, (str, os.PathLike)):
        model = _exported(model, options)
    if isinstance(teacher, Mapping):
        teacher = teacher["directory"]
    options["teacher"] = (
        teacher if teacher is None or isinstance(teacher, (str, os.PathLike)) else _exported(teacher, options)
    )
    arguments = [] if data is None else [data]
    with _make_scratch() as folder:
        if isinstance(class_weights, Mapping):
            class_weights = write_class_weights(class_weights, pathlib.Path(folder, "class_weights.json"))
        given = {
            "model": model,
            "class_weights": class_weights,
            "training_method": training_method,
            "hyperparameters": hyperparameters,
            **options,
        }
        result: Run = _run(
            "train", arguments, method_flags(given, lambda flags: _run("train", arguments, {**flags, "dry_run": True}))
        )
    return result


def evaluate(model: Model | Sequence[Model], data: Path | None = None, **options: Option) -> Evaluation:
    """Measures the accuracy and per-class metrics of a run, a checkpoint or a Hugging Face model.

    Without data, a run is evaluated on its own dataset.
    """
    result: Evaluation
    if data is None and isinstance(model, (str, os.PathLike, Mapping)):
        result = _run("evaluate", [_path(model)], options)
    else:
        result = _run("evaluate", [] if data is None else [data], _naming(model) | options)
    return result


def predict(
    model: Model | Sequence[Model], images: Path | Image.Image | Iterable[Path | Image.Image], **options: Option
) -> Predictions:
    """Returns the most likely classes of image files, Pillow images or the images in a folder: five, or top=K, or all
    with top=0.

    Unreadable images are left out with a warning, unless none is readable. A Pillow image is named after its file, or
    else "<image N>" by its position.
    """
    with _make_scratch() as folder:
        arguments = ImageArguments(
            images if isinstance(images, Iterable) and not isinstance(images, str) else [images], pathlib.Path(folder)
        )
        if not arguments.paths:
            raise Error("\n".join(["mp predict: there is no readable image", *arguments.skipped]), _BAD_INPUT)
        result = _run(
            "predict", arguments.paths, _naming(model) | options, is_usable=lambda partial: bool(partial["images"])
        )
    predictions = Predictions(arguments.restore_name(row) for row in result["images"])
    predictions.skipped = arguments.skipped + result["skipped"]
    if predictions.skipped:
        total = len(predictions) + len(predictions.skipped)
        warnings.warn(
            f"skipped {len(predictions.skipped)} of {total} images (see .skipped), such as {predictions.skipped[0]}",
            stacklevel=2,
        )
    return predictions


def mistakes(model: Model | Sequence[Model], data: Path | None = None, **options: Option) -> list[Mistake]:
    """Returns the images whose label the model most confidently contradicts, split by split.

    Without data, a run's own dataset is checked.
    """
    result = _run("mistakes", [] if data is None else [data], _naming(model) | options)
    return [image | {"split": split["split"]} for split in result["splits"] for image in split["contradicted"]]


def attack(
    model: Model | Sequence[Model],
    data: Path | None = None,
    attack: Function | Sequence[Function | tuple[str, Function]] | None = None,
    *,
    loss: Function | None = None,
    hyperparameters: Mapping[str, Any] | str | None = None,
    teacher: Model | nn.Module | None = None,
    **options: Option,
) -> Attacks:
    """Measures robust accuracy, and returns a row for each attack and eps.

    By default, the course's weak attack is followed by PGD.

    Without data, a run is attacked on its own dataset. Pass eps as a string such as "8/255" for pixel values: with
    the default attacks, a number is in the course's normalized units. For a union of threat models, pass lists, as in
    norm=["linf", "l2", "l1"], eps=["8/255", 0.5, 12].

    An attack or the loss can be your own function of a Shard. In a list of attacks, ("apgd", function) is APGD with
    that loss.
    """
    options["teacher"] = (
        teacher if teacher is None or isinstance(teacher, (str, os.PathLike, Mapping)) else _exported(teacher, options)
    )
    arguments = [] if data is None else [data]
    given = {**_naming(model), "attack": attack, "loss": loss, "hyperparameters": hyperparameters, **options}
    with _make_scratch() as folder:
        result = _run("attack", arguments, attack_flags(given, folder, lambda flags: _run("attack", arguments, flags)))
    rows = Attacks(result["rows"])
    rows.worst_cases = result.get("worst_cases", [])
    rows.unions = result.get("unions", [])
    return rows


def load(model: Model, **options: Option) -> Exported:
    """Returns a run's best weights as a module in eval mode, with its class names as .classes and its preprocessing as
    .transform.
    """
    from . import heads

    with _make_scratch() as folder:
        _run("export", [_path(model), f"{folder}/model.safetensors"], options)
        return heads.load(f"{folder}/model.safetensors").eval()


def _path(model: Model) -> Path:
    if isinstance(model, Mapping) and "runs" in model:
        raise TypeError('model is the result of a grid: pass one of its "runs"')
    return model["directory"] if isinstance(model, Mapping) else model


def _naming(model: Model | Sequence[Model]) -> dict[str, Option]:
    if not isinstance(model, (str, os.PathLike, Mapping)):
        return {"checkpoint": model}
    path = pathlib.Path(_path(model))
    # The rule of hub.IsModel in Go.
    is_name = re.fullmatch(r"(hf[-_]hub:)?\w[\w.-]*/\w[\w.-]*(@\w[\w./-]*)?", str(_path(model))) is not None
    is_weights_file = path.suffix in (".safetensors", ".pth", ".pt", ".tar", ".bin", ".ckpt")
    from_hub = (
        (path / "config.json").exists()
        if path.exists()
        else is_name and not is_weights_file and not any(path.parent.glob("*/job.yaml"))
    )
    return {"model" if from_hub else "checkpoint": _path(model)}


def _make_scratch() -> tempfile.TemporaryDirectory[str]:
    """A temporary folder, named so that `mp doctor` finds it if this process is killed."""
    return tempfile.TemporaryDirectory(prefix=f"mp-python-pid{os.getpid()}-")


def _avoid_foreign(folder: pathlib.Path) -> pathlib.Path:
    """folder, or a name with this user's number if it is a colleague's that this user cannot write."""
    if not folder.exists() or os.access(folder, os.R_OK | os.W_OK):
        return folder
    return folder.with_name(f"{folder.name}-{os.geteuid():012x}")


def _exported(net: nn.Module, options: Mapping[str, Any]) -> Path:
    """Exports a module next to the runs, where it stays as their initial weights."""
    from .export import export

    folder = _avoid_foreign(pathlib.Path(options.get("runs") or os.environ.get("MP_RUNS") or "runs", ".modules"))
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        written, size = pathlib.Path(scratch, type(net).__name__ + ".safetensors"), options.get("image_size")
        export(net, written, size if isinstance(size, int) else None)
        folder = _avoid_foreign(folder / hashlib.sha256(written.read_bytes()).hexdigest()[:16])
        folder.mkdir(exist_ok=True)
        return written.replace(folder / written.name)


def _format_option(name: str, value: Option) -> list[str]:
    """Returns the value of each occurrence of an option's flag."""
    # a scalar tensor is no list
    if isinstance(value, Iterable) and not isinstance(value, (str, Mapping)) and getattr(value, "ndim", None) != 0:
        items = [_format_value(item) for item in value]
        return items if name in _REPEATED and items else [",".join(items)]
    return [] if value is None else [_format_value(value)]


def _format_value(value: object) -> str:
    if isinstance(value, Mapping) and "directory" in value:  # a Run
        value = value["directory"]
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _run(
    command: str,
    arguments: Sequence[Path],
    options: Mapping[str, Option],
    is_usable: Callable[[Any], bool] | None = None,
) -> Any:
    """Runs a command and returns its JSON result.

    is_usable accepts a result that the command printed before it reported bad input.
    """
    words = [program(), *command.split(), "--json"]
    for name, value in options.items():
        words += [f"--{name.replace('_', '-')}={text}" for text in _format_option(name, value)]
    lines: collections.deque[str] = collections.deque(maxlen=100)
    interrupted = None
    environment = {**os.environ, "MPTRAINER_PYTHON": sys.executable}
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as listing:
        if command == "predict" and len(arguments) > _MAX_ARGUMENTS:
            listing.writelines(os.fsencode(path) + b"\0" for path in arguments)
            listing.seek(0)
            arguments = ["-"]
        words += ["--", *map(_format_value, arguments)]
        # In its own session mp gets only the signals that are sent here: a second one would stop it before it has
        # saved.
        with subprocess.Popen(
            words,
            stdin=listing,
            stdout=out,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            env=environment,
            start_new_session=True,
        ) as process:
            while process.returncode is None:
                try:
                    for line in process.stderr or ():
                        if not lines and not line.startswith(f"mp {command}: "):
                            print(line, end="", flush=True)
                        else:
                            lines.append(line)
                    process.wait()
                except KeyboardInterrupt as error:
                    interrupted = error
                    process.send_signal(signal.SIGINT)
        message = "".join(lines).strip()
        if interrupted or not process.returncode:
            print(message, end="\n" if message else "")
        if interrupted:
            raise interrupted
        out.seek(0)
        text = out.read()
        if not process.returncode:
            return json.loads(text)
        if process.returncode == _BAD_INPUT and text and is_usable and is_usable(partial := json.loads(text)):
            return partial
        raise Error(message or f"mp {command} exited with status {process.returncode}", process.returncode)
