"""Turns the modules and the data of one call into files and flags."""

from __future__ import annotations

import contextlib
import hashlib
import os
import pathlib
import re
import sys
import tempfile
import warnings
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from ._display import warn
from ._process import Error, InputError, is_quiet, run_command
from .inputs import find_common_size, find_runs, is_path
from .resulttypes import Path

if TYPE_CHECKING:
    from torch import nn

    from ._modules import Constructor, ModuleFile
    from ._samples import Normalization
    from ._store import Stored

# "pixels" is inference under AutoAttack's conventions.
Purpose = Literal["training", "inference", "pixels"]

_DATASET_OPTIONS = ("labels", "label_column", "image_column", "split_column", "group_column")


def is_module(value: object) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.nn.Module)


def find_path(model: Any) -> Path:
    """Returns the directory of a run, or a path or name unchanged."""
    if isinstance(model, Mapping) and "runs" in model:
        raise TypeError('model is the result of a grid: pass one of its "runs"')
    if isinstance(model, Mapping) and "directory" in model:
        return model["directory"]
    if not is_path(model):
        raise TypeError(
            f"got the type {type(model).__name__}: pass a run, a path or, where a model is expected, an nn.Module"
        )
    return model


@contextlib.contextmanager
def start_call(purpose: Purpose, options: Mapping[str, Any], **keywords: Any) -> Iterator[Call]:
    """Yields a call with a private temporary folder, named so that `mp doctor` finds it if it is left behind."""
    given = {name: value for name, value in {**options, **keywords}.items() if value is not None}
    with tempfile.TemporaryDirectory(prefix=f"mp-python-pid{os.getpid()}-") as scratch:
        yield Call(purpose, given, scratch)


class Call:
    """The arguments and options of a command. Add the data before the models, whose input depends on it."""

    def __init__(self, purpose: Purpose, options: dict[str, Any], scratch: str) -> None:
        self.options = options
        self.scratch = scratch
        self.arguments: list[Path] = []
        self.stored: Stored | None = None  # the data, if it was in memory
        self.module_classes: list[str] | None = None  # of the first module

        self._purpose = purpose
        self._modules = 0
        self._has_used_normalization = False
        self._size_keyword = "image_size" if purpose == "training" else "val_size"
        if purpose != "training" and "image_size" in options:
            options.setdefault("val_size", options.pop("image_size"))
        self._channels = options.get("channels") if purpose == "training" else options.pop("channels", None)

    @property
    def applies_exif(self) -> bool:
        """Whether the caller has requested that Pillow images be rotated by their Exif tags."""
        return self.options.get("orientation") == "exif"

    def run(self, command: str, options: Mapping[str, Any] | None = None, **keywords: Any) -> Any:
        given = self.options if options is None else options
        return run_command(command, self.arguments, given, scratch=self.scratch, **keywords)

    def add_data(self, data: Any, *, has_labels: bool = True, name: str | None = None) -> None:
        """Makes data the argument of a command that evaluates. A run's results record data in memory under name."""
        if data is None or is_path(data):
            self.arguments = [] if data is None else [data]
            return
        from ._samples import name_splits

        splits = name_splits(data, "test")
        split = self.options.pop("split", None)
        if not isinstance(data, Mapping) and split not in (None, "all"):
            raise InputError(f"split={split!r} needs a dict of splits: remove it, or pass only that split")
        if split is None or not isinstance(data, Mapping):
            split = next(key for key in ("val", "test", "train") if key in splits)
        if split not in splits:
            raise InputError(f"split={split!r}: choose one of {list(splits)}")
        if len(splits) > 1:
            self.note(f"using split {split}")

        folder = pathlib.Path(self.scratch, name or _name_dataset(splits[split]))
        folder.mkdir()
        self.stored = self.store({"test": splits[split]}, folder)
        self.arguments = [folder]
        if has_labels:
            self.options |= {"split": "test", "indexed_labels": True}

    def store(self, splits: Mapping[str, Any], folder: pathlib.Path) -> Stored:
        from ._samples import Samples
        from ._store import store_splits

        columns = [self.options.get(name) for name in ("image_column", "label_column")]
        samples = {name: Samples(split, *columns, is_training=name == "train") for name, split in splits.items()}
        stored = store_splits(samples, folder, is_strict=self._purpose == "pixels", keeps_exif=self.applies_exif)
        if any(split.is_balanced for split in samples.values()):
            self.options.setdefault("sampling", "balanced")
        if stored.normalization and stored.size is None and "fit" not in self.options and self._purpose != "pixels":
            warn("the images are not square, so mp crops their centre: pass fit='pad' or fit='squash' to keep all")
        return stored

    def require_labels(self, function: str, *splits: str) -> None:
        """Refuses data in memory if an image of the splits has no label. add_data stores the split test."""
        for split in splits:
            if self.stored is None or split not in self.stored.unlabeled:
                continue
            problem = f"{function} needs a label for every image" + (f" of split {split}" if len(splits) > 1 else "")
            if split not in self.stored.with_labels:
                raise InputError(f"{problem}: pass (x, y), or a dataset of such pairs")
            raise InputError(
                f"{problem}, but image {self.stored.unlabeled[split]} has -1 or None, which means no label: "
                "remove such images, or number the classes from 0"
            )

    def add_targets(self) -> None:
        """Moves a target per image from the option targeted to a file. Call it after add_data."""
        targets = self.options.get("targeted")
        if targets is False:  # the flag takes a class
            del self.options["targeted"]
        if targets is True:
            raise InputError("targeted=True names no target: pass a class, or a tensor with one for each image")
        if not isinstance(targets, (list, tuple, range)) and not getattr(targets, "ndim", 0):
            return
        from ._samples import to_numpy

        if self.stored is None:
            raise InputError("a target per image needs images in memory, whose order you know: pass (x, y)")
        values = to_numpy(self.options.pop("targeted"))
        if values.ndim != 1 or values.dtype.kind not in "iu":
            raise InputError(
                f"targeted has the shape {list(values.shape)} and the dtype {values.dtype}: "
                "pass one integer for each image, which is the index of its target class"
            )
        path = pathlib.Path(self.scratch, "targets.json")
        path.write_text(str(values.tolist()))
        self.options["targets_file"] = path

    def note(self, text: str) -> None:
        if not is_quiet(self.options):
            print(text)

    def add_models(self, model: Any) -> None:
        """Sets the options for a command that evaluates model, or a list of models."""
        if callable(model) and not self.arguments:
            raise InputError("a module has no dataset of its own: pass one")
        is_list = isinstance(model, Sequence) and not isinstance(model, str)
        models = list(model) if is_list else [model]
        paths = [self.add_model(item) for item in models]
        self.options |= {"checkpoint": paths} if is_list or callable(model) else _name_model(paths[0])
        models.append(self.options.get("surrogate"))
        for name in "surrogate", "teacher", "classifier":
            if name in self.options:
                self.options[name] = self.add_model(self.options[name])
        if self.stored:
            self.remove_columns()

        # The flags would also override the models that record their own.
        if self._has_used_normalization and not any(map(is_path, models)):
            del self.options["mean"], self.options["std"]

    def remove_columns(self) -> None:
        """Removes the options that selected the columns of data in memory."""
        self.options.pop("image_column", None)
        self.options.pop("label_column", None)

    def add_model(self, model: Any, constructor: Constructor | None = None) -> Path:
        """Returns the path of a model. A module for training stays next to the runs, as their input."""
        if not callable(model) or isinstance(model, type):
            return find_path(model)
        if not is_module(model):
            from ._function import wrap_function

            model = wrap_function(model)
        file = self._export(model, constructor)
        self._modules += 1
        if self._modules == 1:
            self.module_classes = file.classes

        name = type(model).__name__ + ".safetensors"
        if self._purpose != "training":
            return _write_module(file, pathlib.Path(self.scratch, str(self._modules)), name)
        digest = hashlib.sha256()
        for part in file.parts:
            digest.update(part)
        return _write_module(file, avoid_foreign(self.find_kept(".modules") / digest.hexdigest()[:16]), name)

    def find_kept(self, name: str) -> pathlib.Path:
        """Returns a folder next to the runs, and creates it if necessary."""
        folder = avoid_foreign(find_runs(self.options) / name)
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def _export(self, module: Any, constructor: Constructor | None) -> ModuleFile:
        from ._modules import export_module, read_own_input, specify_input
        from .export import ShapeError, Usage
        from .zeroshot import ZeroShot

        is_inference = self._purpose != "training"
        if isinstance(module, ZeroShot) and is_inference:  # like a run, it gets its own preprocessing in any case
            size = self.options.get("val_size") or None
            return export_module(module, specify_input(size=size), Usage(is_inference=True, has_one_size=True))

        own = read_own_input(module)
        given, default = self._choose_normalization(module, own)
        has_other_start = "init" in self.options or "resume" in self.options
        classes = self.stored.written_names if self.stored and self.stored.names and not is_inference else None
        problems = []
        for size, channels in self._list_shapes(own["size"]):
            is_preprocessed = self.stored and size == self.stored.size and (self.stored.normalization or given)
            spec = specify_input(size=size, channels=channels, resize=size if is_preprocessed else None, **given)
            usage = Usage(
                is_inference=is_inference,
                has_one_size=is_inference and size is not None,
                normalization=default,
                warns_of_normalization=not has_other_start,
                classes=classes,
            )
            try:
                return export_module(module, spec, usage, constructor)
            except ShapeError as error:
                problems.append(error)
        for path in self.arguments:
            if not os.path.exists(path) and "://" not in str(path):  # so the size of the images was unknown
                raise InputError(f"{os.path.abspath(path)} does not exist")
        raise ShapeError(str(problems[0]).replace("give size and", f"give {self._size_keyword} and"))

    def _choose_normalization(self, module: nn.Module, own: Mapping[str, Any]) -> tuple[dict[str, Any], Any]:
        """Returns the mean and std that replace those of a module, and those for a module without any."""
        from ._samples import IDENTITY

        keywords = self._read_normalization()
        has_own = own.get("mean") is not None
        if keywords and (self._purpose == "pixels" or not has_own):
            self._has_used_normalization = True
        if self._purpose != "pixels":
            self._warn_of_own_input(module, own)
            return {}, keywords or (self.stored and self.stored.normalization)

        if has_own and not keywords and (set(own["mean"]), set(own["std"])) != ({0}, {1}):
            warn(
                f"{type(module).__name__} records that it needs normalised images, but gets pixel values from 0 to 1: "
                f"pass mean={list(own['mean'])}, std={list(own['std'])}, or for a run, load(run, pixels=True)"
            )
        mean, std = keywords or IDENTITY
        return {"mean": mean, "std": std}, None

    def _warn_of_own_input(self, module: nn.Module, own: Mapping[str, Any]) -> None:
        """Warns if a module's recorded input replaces the floating-point values that the caller's code would give it."""
        import numpy as np

        from ._samples import IDENTITY
        from .exported import Exported

        stored = self.stored
        if stored is None or stored.normalization is None:
            return
        has_pixel_values = stored.normalization == IDENTITY
        if has_pixel_values and any(isinstance(layer, Exported) for layer in module.modules()):
            return  # unlike timm's, this record is that of the weights

        name = type(module).__name__
        mean, std = stored.normalization
        if own.get("mean") is not None and "mean" not in self.options:
            is_same = np.allclose(own["mean"], mean, atol=1e-4) and np.allclose(own["std"], std, atol=1e-4)
            if not is_same and has_pixel_values:
                warn(
                    f"mp normalises the images with the mean and std that {name} records, so it gets other values than "
                    f"in {name}(x): pass mean=0, std=1 if it takes them as they are"
                )
            elif not is_same:
                warn(
                    f"the dataset's Normalize is replaced by the one that {name} records: "
                    f"pass mean={mean}, std={std} to keep it"
                )

        is_resized = stored.size is not None and own["size"] not in (None, stored.size)
        if is_resized and self._purpose == "inference" and "val_size" not in self.options:
            warn(
                f"the images are resized to the {own['size']} px that {name} records: "
                f"pass val_size={stored.size} to keep their size"
            )

    def _read_normalization(self) -> Normalization | None:
        from ._modules import specify_input

        values = {name: self.options.get(name) for name in ("mean", "std")}
        for name, value in values.items():
            if isinstance(value, str):
                values[name] = [float(number) for number in re.findall(r"[^\s,()\[\]]+", value)]
        if self._purpose == "training" and any(value is None for value in values.values()):  # mp train allows one
            return None
        spec = specify_input(**values)
        return (spec.mean, spec.std) if spec.mean and spec.std else None

    def _list_shapes(self, own_size: int | None) -> Iterator[tuple[int | None, int | None]]:
        """Yields the sizes and channels at which to try a module. None leaves them to export."""
        channels = [self._channels]
        if self.stored and not self._channels:
            channels = [self.stored.channels] if self._purpose == "pixels" else [self.stored.channels, None]
        keyword = self.options.get(self._size_keyword)

        if isinstance(keyword, int) and keyword:
            sizes: list[int | None] = [keyword]
        elif self.stored:
            keeps_own_size = self._purpose != "pixels" and own_size not in (None, self.stored.size)
            sizes = [None if keeps_own_size else self.stored.size]
        elif own_size:
            sizes = [None]
        elif self._purpose == "training":  # mp chooses the size, unless the module has only one
            yield None, self._channels
            sizes = [self._find_data_size()]
        else:
            sizes = list(dict.fromkeys([self._find_data_size(), None]))
        yield from ((size, count) for size in sizes for count in channels)

    def _find_data_size(self) -> int | None:
        """Returns the size of the images in the arguments, if they are equal squares that a model can take."""
        from .inputspec import MAX_SIZE, MIN_SIZE

        size = find_common_size(self.arguments)
        if size is None and len(self.arguments) == 1:
            options = {name: self.options.get(name) for name in _DATASET_OPTIONS}
            with contextlib.suppress(Error), warnings.catch_warnings():  # the command itself reports them
                warnings.simplefilter("ignore")
                size = self.run("data describe", options | {"quiet": True})["image_size"]
        return size if size and MIN_SIZE <= size <= MAX_SIZE else None


def avoid_foreign(folder: pathlib.Path) -> pathlib.Path:
    """folder, or a name with this user's number if it is a colleague's that this user cannot write."""
    if not folder.exists() or os.access(folder, os.R_OK | os.W_OK):
        return folder
    return folder.with_name(f"{folder.name}-{os.geteuid():012x}")


def _name_dataset(data: Any) -> str:
    """Returns the type of a dataset of torchvision, the name of one from Hugging Face, or else "data"."""
    while hasattr(data, "dataset") and type(data).__module__.startswith("torch."):  # a Subset or DataLoader
        data = data.dataset
    if type(data).__module__.startswith("torchvision."):
        return type(data).__name__
    name = getattr(getattr(data, "info", None), "dataset_name", None)
    return name if isinstance(name, str) and re.fullmatch(r"[A-Za-z][\w-]*", name) else "data"


def _write_module(file: ModuleFile, folder: pathlib.Path, name: str) -> Path:
    from ._outputs import write_output

    folder.mkdir(exist_ok=True)
    write_output(str(folder / name), file.parts)
    return folder / name


def _name_model(model: Path) -> dict[str, Path]:
    path = pathlib.Path(model)
    # The rule of hub.IsModel in Go.
    is_name = re.fullmatch(r"(hf[-_]hub:)?\w[\w.-]*/\w[\w.-]*(@\w[\w./-]*)?", str(model)) is not None
    is_weights_file = path.suffix in (".safetensors", ".pth", ".pt", ".tar", ".bin", ".ckpt")
    from_hub = (
        (path / "config.json").exists()
        if path.exists()
        else is_name and not is_weights_file and not any(path.parent.glob("*/job.yaml"))
    )
    return {"model" if from_hub else "checkpoint": model}
