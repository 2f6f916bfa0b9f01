"""Stores the modules and the data of train next to the runs, which need them to resume and evaluate."""

from __future__ import annotations

import contextlib
import os
import pathlib
import tempfile
import warnings
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from ._call import Call, avoid_foreign, is_module
from ._display import warn
from ._method.options import METHOD_OPTIONS
from ._process import InputError
from .inputs import is_path

if TYPE_CHECKING:
    from ._store import Stored


def add_training_inputs(call: Call, data: Any, model: Any) -> None:
    """Sets the argument and the options of mp train."""
    options = call.options
    if isinstance(model, Mapping):
        raise TypeError(
            "model is a run: pass it as init=run to start from its weights, or as resume=run to continue it"
        )
    build = model if callable(model) and not is_module(model) else None
    if build:
        from ._export.seeds import seed_generators

        with seed_generators(0):
            model = build()
    if is_module(model):
        from ._modules import warn_of_training_hooks

        warn_of_training_hooks(model)

    with contextlib.ExitStack() as stack:
        if _is_in_memory(data):
            call.stored = stack.enter_context(_store(call, _find_splits(data, options)))
            call.require_labels("train", "train", "val")
        elif data is not None:
            call.arguments = [data]

        if model is not None:
            options["model"] = call.add_model(model)
        model_classes = call.module_classes
        starts_from_module = is_module(model) or model is None and is_module(options.get("init"))
        for name in "teacher", "init":
            if is_module(options.get(name)):
                options[name] = call.add_model(options[name])

        if stored := call.stored:
            from ._samples import IDENTITY

            if not stored.names and model_classes and len(model_classes) == stored.classes:
                stored.name_classes(model_classes)
            if stored.names and len(stored.names) > stored.classes:
                warn(
                    f"the dataset names {len(stored.names)} classes, but its labels end at {stored.max_label}, "
                    f"which is {stored.names[stored.max_label]}: if you renumbered them, update its .classes too"
                )
            is_normalized = stored.normalization not in (None, IDENTITY)
            if is_normalized and not starts_from_module and "mean" not in options:
                warn("the dataset's Normalize is replaced by the model's normalisation: pass mean= and std= to keep it")
            if stored.val_shape:
                if "val_size" not in options:
                    warn(
                        "the validation images are resized like the training images: "
                        f"pass val_size={min(stored.val_shape)} to keep their size"
                    )
                options.setdefault("val_data", _keep(call, stored.detach_validation()))
            call.arguments = [_keep(call, stored)]
    _add_other_data(call)
    if call.stored:
        call.remove_columns()
    if build:
        from ._modules import Constructor

        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # the first export has given them
            options["model"] = call.add_model(model, Constructor(build, _list_seeds(call)))


def _list_seeds(call: Call) -> list[int]:
    """Returns the seed of the job, or those of its grid."""
    seed = int(call.options.get("seed", os.environ.get("MP_SEED") or 0))
    if "job" not in call.options:
        return [seed]
    options = {name: value for name, value in call.options.items() if name not in METHOD_OPTIONS}
    plan = call.run("train", options | {"dry_run": True, "quiet": True})
    if "grid" not in plan:
        return [plan["job"]["seed"]]
    return sorted({int(run["values"].get("seed", seed)) for run in plan["runs"]})


def name_class_weights(call: Call, weights: Any) -> Mapping[Any, float]:
    """Returns weights as a dict. Only data in memory has an order of classes that the caller knows."""
    if isinstance(weights, Mapping):
        return weights
    if hasattr(weights, "keys"):  # a pandas Series
        return dict(weights)
    if call.stored is None:
        raise InputError('class_weights has no class names: pass a dict, such as {"cat": 1, "dog": 2}')

    names = call.stored.written_names
    if len(weights) != len(names):
        raise InputError(f"class_weights has {len(weights)} values, but the data has {len(names)} classes")
    return dict(zip(names, weights, strict=True))


def _is_in_memory(data: object) -> bool:
    return data is not None and not is_path(data)


def _find_splits(data: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the splits of data, with val_data if that is in memory too."""
    from ._samples import name_splits

    splits = name_splits(data, "train")
    if "train" not in splits:
        raise InputError(f"the data has the splits {list(splits)}, but none named train")
    if _is_in_memory(options.get("val_data")):
        splits["val"] = options.pop("val_data")
    splits = {"train": splits["train"]} | splits  # its images define the shape
    if any(hasattr(split, "batch_sampler") for split in splits.values()):
        warn("a DataLoader's images are stored once, and mp then batches and shuffles them itself: pass batch_size=")
    return splits


def _add_other_data(call: Call) -> None:
    """Stores val_data and extra_data, if they are in memory. Their labels are those of the main data."""

    def store(data: Any) -> Any:
        if not _is_in_memory(data):
            return data
        with _store(call, {"train": data}) as stored:
            if call.stored and not stored.names and stored.classes <= len(call.stored.written_names):
                stored.name_classes(call.stored.written_names)
            return _keep(call, stored)

    for name in call.options.keys() & {"val_data", "extra_data"}:
        value = call.options[name]
        has_paths = isinstance(value, (list, tuple)) and (not value or any(map(is_path, value)))
        call.options[name] = [store(item) for item in value] if has_paths else store(value)


@contextlib.contextmanager
def _store(call: Call, splits: Mapping[str, Any]) -> Iterator[Stored]:
    """Yields the splits in a private folder, which is removed unless _keep has moved it."""
    with tempfile.TemporaryDirectory(prefix=".writing-", dir=call.find_kept(".datasets")) as parent:
        folder = pathlib.Path(parent, "data")
        folder.mkdir(mode=0o700)
        yield call.store(splits, folder)


def _keep(call: Call, stored: Stored) -> pathlib.Path:
    """Returns the permanent folder of a dataset. Equal datasets share it and its packs."""
    folder = avoid_foreign(call.find_kept(".datasets") / stored.hash_files())
    try:
        stored.folder.rename(folder)
    except OSError:
        if not folder.is_dir():
            raise
    call.note(f"{stored.count} images are stored in {folder}, where the run needs them to resume and to evaluate")
    return folder
