"""mp's commands as functions.

Keyword arguments are flags: batch_size=64 is --batch-size 64. Results are the commands' JSON output.
"""

from __future__ import annotations

import pathlib
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ._call import find_path, is_module, start_call
from ._display import shorten_tracebacks, warn
from ._method.options import attack_flags, method_flags
from ._process import Error, InputError  # noqa: F401
from ._training import add_training_inputs, name_class_weights
from .inputs import ImageArguments, is_path, list_files_and_pillow_images, make_absolute, write_class_weights
from .resulttypes import (  # noqa: F401 - releases had all types in this module
    Attack,
    Attacks,
    ClassAccuracy,
    ClassMetrics,
    Data,
    Evaluation,
    Function,
    Mistake,
    Model,
    Option,
    Path,
    Prediction,
    Predictions,
    Robust,
    Run,
)

if TYPE_CHECKING:
    from PIL import Image
    from torch import Tensor, nn

    from .exported import Exported
    from .inputspec import Values


@shorten_tracebacks
def train(
    data: Data | None = None,
    model: Path | nn.Module | Callable[[], nn.Module] | None = None,
    *,
    val_data: Data | None = None,
    name: str | None = None,
    recipe: str | None = None,
    epochs: int | None = None,
    batch_size: int | None = None,
    lr: float | None = None,
    optimizer: str | None = None,
    augment: str | None = None,
    image_size: int | None = None,
    mean: Values | str | None = None,
    std: Values | str | None = None,
    adversarial: str | None = None,
    adv_eps: float | str | None = None,
    seed: int | None = None,
    init: Model | nn.Module | None = None,
    resume: Model | None = None,
    class_weights: Path | Mapping[Any, float] | Sequence[float] | Tensor | None = None,
    training_method: Path | Callable[..., Tensor] | None = None,
    hyperparameters: Mapping[str, Any] | str | None = None,
    teacher: Model | nn.Module | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Run:
    """Trains a built-in model, a Hugging Face model or a copy of a module, and shows progress.

    If model is a class or a function that builds a module, the seed also determines the initial weights.

    load returns the trained module, and history its curves. data is a path, a pair (images, labels), a Dataset or a
    Hugging Face dataset; data in memory is stored next to the runs. The result's local paths are absolute.

    class_weights is "balanced", a file, a dict by class name or index, or for data in memory a list or tensor.
    training_method is a function of a Shard, or a value of --training-method.

    On KeyboardInterrupt the run saves a checkpoint before the exception propagates; train(resume=RUN) continues it.
    If job is a file with a grid, the result is instead a dict whose "runs" lists the name, values, state and directory
    of each run.
    """
    options |= {"name": name, "recipe": recipe, "epochs": epochs, "batch_size": batch_size, "lr": lr, "seed": seed}
    options |= {"optimizer": optimizer, "augment": augment, "image_size": image_size, "mean": mean, "std": std}
    options |= {"adversarial": adversarial, "adv_eps": adv_eps, "init": init, "resume": resume, "teacher": teacher}
    options |= {"training_method": training_method, "hyperparameters": hyperparameters}
    with start_call("training", options, val_data=val_data, quiet=quiet) as call:
        add_training_inputs(call, data, model)
        if class_weights is not None and not is_path(class_weights):
            by_class = name_class_weights(call, class_weights)
            class_weights = write_class_weights(by_class, pathlib.Path(call.scratch, "class_weights.json"))
        given = call.options | {"class_weights": class_weights}
        flags = method_flags(given, lambda flags: call.run("train", {**flags, "dry_run": True}))
        printed = call.run("train", flags)

    for run in printed.get("runs") or [printed]:  # a grid has several
        run.update({field: make_absolute(run[field]) for field in ("directory", "checkpoint") if field in run})
    result: Run = printed
    return result


@shorten_tracebacks
def evaluate(
    model: Model | nn.Module | Sequence[Model | nn.Module],
    data: Data | None = None,
    *,
    split: str | None = None,
    images: int | None = None,
    val_size: int | None = None,
    mean: Values | None = None,
    std: Values | None = None,
    batch_size: int | None = None,
    device: int | str | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Evaluation:
    """Measures the accuracy and per-class metrics of a run, a module, a checkpoint or a Hugging Face model.

    Without data, a run is evaluated on its own dataset.
    """
    options |= {"split": split, "images": images, "val_size": val_size, "mean": mean, "std": std}
    with start_call("inference", options, batch_size=batch_size, device=device, quiet=quiet) as call:
        if data is None and (is_path(model) or isinstance(model, Mapping)) and "classifier" not in call.options:
            call.arguments = [find_path(model)]
        else:
            call.add_data(data)
            call.require_labels("evaluate", "test")
            call.add_models(model)
        result: Evaluation = call.run("evaluate")
    return result


@shorten_tracebacks
def predict(
    model: Model | nn.Module | Sequence[Model | nn.Module],
    images: Path | Image.Image | Iterable[Path | Image.Image] | Data,
    *,
    top: int | None = None,
    val_size: int | None = None,
    mean: Values | None = None,
    std: Values | None = None,
    batch_size: int | None = None,
    device: int | str | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Predictions:
    """Returns the most likely classes of image files, the images in a folder, Pillow images, tensors, arrays or a
    dataset: five, or top=K, or all with top=0.

    There is one entry for each image. That of an unreadable one has an "error" and no labels, unless none is readable.
    A Pillow image is named after its file, or else "<image N>" by its position, like any other image in memory.
    """
    options |= {"top": top, "val_size": val_size, "mean": mean, "std": std}
    with start_call("inference", options, batch_size=batch_size, device=device, quiet=quiet) as call:
        files, others = list_files_and_pillow_images(images)
        # A module gets the pixels that it would get in PyTorch. Other models record their own orientation.
        keeps_exif = call.applies_exif or not is_module(model)
        arguments = ImageArguments(files, pathlib.Path(call.scratch), keeps_exif=keeps_exif)
        call.arguments = arguments.paths
        if others is not None:
            call.add_data(others, has_labels=False)
        if not call.arguments or arguments.has_only_errors:
            raise InputError("\n".join(["mp predict: there is no readable image", *arguments.errors.values()]))
        call.add_models(model)
        result = call.run("predict", is_usable=lambda partial: bool(partial["images"]))

    rows = result["images"]
    skipped = []
    for unread, reason in zip(result.get("skipped_inputs", []), result["skipped"], strict=True):
        skipped.append(arguments.errors.get(unread["image"], reason))
        empty: dict[str, list[Any]] = {"labels": [], "classes": [], "probabilities": []}
        index = unread.pop("index")
        rows.insert(index, unread | empty | {"error": skipped[-1]})

    predictions = Predictions(map(_name_by_position if call.stored else arguments.restore_name, rows))
    predictions.skipped = skipped
    if skipped:
        warn(f"skipped {len(skipped)} of {len(rows)} images (see .skipped), such as {skipped[0]}")
    return predictions


@shorten_tracebacks
def mistakes(
    model: Model | nn.Module | Sequence[Model | nn.Module],
    data: Data | None = None,
    *,
    split: str | None = None,
    top: int | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> list[Mistake]:
    """Returns the images whose label the model most confidently contradicts, split by split.

    Without data, a run's own dataset is checked. With data in memory, a row also has the image's position as "index".
    """
    with start_call("inference", options, split=split, top=top, quiet=quiet) as call:
        call.add_data(data)
        call.add_models(model)
        result = call.run("mistakes")
    rows = [image | {"split": part["split"]} for part in result["splits"] for image in part["contradicted"]]
    is_kept = data is None and all("/.datasets/" in row["path"] for row in rows)  # by train
    return [_name_by_position(row) for row in rows] if call.stored or is_kept else rows


@shorten_tracebacks
def attack(
    model: Model | nn.Module | Sequence[Model | nn.Module],
    data: Data | None = None,
    attack: Function | Sequence[Function | tuple[str, Function]] | None = None,
    *,
    eps: float | str | Sequence[float | str] | None = None,
    norm: str | Sequence[str] | None = None,
    steps: int | None = None,
    images: int | None = None,
    split: str | None = None,
    targeted: int | str | Sequence[int] | Tensor | None = None,
    surrogate: Model | nn.Module | None = None,
    loss: Function | None = None,
    hyperparameters: Mapping[str, Any] | str | None = None,
    teacher: Model | nn.Module | None = None,
    mean: Values | None = None,
    std: Values | None = None,
    batch_size: int | None = None,
    device: int | str | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Attacks:
    """Measures robust accuracy in percent on 500 images, and returns a row for each attack and eps.

    The default attack is "fast". eps is in pixel values from 0 to 1; it and norm default to those of a run's training.

    Without data, a run is attacked on its own dataset. For a union of threat models, pass lists, as in
    norm=["linf", "l2", "l1"], eps=["8/255", 0.5, 12].

    An attack or the loss can be your own function of a Shard. In a list of attacks, ("apgd", function) is APGD with
    that loss.
    """
    options |= {"eps": eps, "norm": norm, "steps": steps, "images": images, "split": split, "targeted": targeted}
    options |= {"surrogate": surrogate, "teacher": teacher, "mean": mean, "std": std}
    with start_call("inference", options, batch_size=batch_size, device=device, quiet=quiet) as call:
        call.add_data(data)
        call.add_targets()
        call.add_models(model)
        given = call.options | {"attack": attack, "loss": loss, "hyperparameters": hyperparameters}
        result = call.run("attack", attack_flags(given, call.scratch, lambda flags: call.run("attack", flags)))

    rows = Attacks(result["rows"])
    rows.worst_cases = result.get("worst_cases", [])
    rows.unions = result.get("unions", [])
    return rows


@shorten_tracebacks
def load(model: Model | nn.Module, *, pixels: bool = False, weights: str | None = None, **options: Option) -> Exported:
    """Returns a run's best weights as a module in eval mode, with its class names as .classes and its preprocessing as
    .transform.

    The module takes normalised images. With pixels=True it takes values from 0 to 1 and normalises them itself, as
    perturb, torchattacks and RobustBench expect.
    """
    from . import heads

    with start_call("inference", options, weights=weights) as call:
        path = f"{call.scratch}/model.safetensors"
        call.arguments = [call.add_model(model), path]
        call.run("export")
        net = heads.load(path).eval()
    if pixels:
        net.include_normalization()
    return net


def _name_by_position(row: Any) -> Any:
    """Returns the row of an image in memory without its temporary name."""
    index = int(re.findall(r"\d+", row["image"])[-1])
    return row | {"image": f"<image {index}>", "path": f"<image {index}>", "index": index}
