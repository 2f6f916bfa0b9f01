"""Exports the modules of a call, with the input that its data and keywords imply."""

import collections
import contextlib
import warnings
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from torch import nn

from ._display import warn
from ._export.check import example_images
from ._export.fingerprint import fingerprint_module
from ._samples import IDENTITY
from .export import DEFAULT_SIZE, Usage, describe_seeds, describe_with_input, serialize
from .inputspec import InputSpec, checked, pretrained_cfg

_MAX_CACHED_BYTES = 1 << 30  # the latest export is kept even if it is larger
_MAX_CACHED_EXPORTS = 8
_TRAINING_HOOKS = ("training_step", "configure_optimizers", "validation_step", "train_dataloader")


@dataclass(frozen=True)
class ModuleFile:
    """An exported module."""

    parts: tuple[bytes | memoryview, ...]
    classes: list[str] | None
    warnings: tuple[str, ...]


@dataclass(frozen=True)
class Constructor:
    """A class or a function that builds a network, and the seeds for which to call it."""

    build: Callable[[], nn.Module]
    seeds: list[int]


_cache: collections.OrderedDict[str, ModuleFile] = collections.OrderedDict()  # least recently used first


def read_own_input(module: nn.Module) -> dict[str, Any]:
    """Returns the size, mean and std that a module records, as those of timm, transformers and load do."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the export repeats them
        cfg = dict(pretrained_cfg(module))
    return cfg | {"size": cfg["input_size"][-1] if cfg.get("input_size") else None}


@contextlib.contextmanager
def evaluating(layers: Iterable[nn.Module]) -> Iterator[None]:
    """Puts layers in eval mode, and restores the mode of each afterwards."""
    modes = {layer: layer.training for layer in layers}
    try:
        for layer in modes:
            layer.training = False
        yield
    finally:
        for layer, mode in modes.items():
            layer.training = mode


def specify_input(**given: Any) -> InputSpec:
    return checked(**dict.fromkeys(("size", "channels", "mean", "std", "resize", "interpolation")) | given)


def export_module(
    module: nn.Module, given: InputSpec, usage: Usage, constructor: Constructor | None = None
) -> ModuleFile:
    """Exports a module, or else its constructor, and issues the warnings. Inference reuses an equal module's export."""
    key = _identify_export(module, given, usage) if usage.is_inference else None
    file = _cache.pop(key, None) if key else None
    if file is None:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", UserWarning)
            if constructor:
                described, tensors, images = describe_seeds(constructor.build, constructor.seeds, given, usage)
            else:
                described, tensors, images = describe_with_input(module, given, usage)
        texts = dict.fromkeys(str(w.message) for w in caught if issubclass(w.category, UserWarning))
        seeds = constructor.seeds if constructor else ()
        file = ModuleFile(serialize(described, tensors, images, seeds), images.get("classes"), tuple(texts))
    if key:
        _remember(key, file)

    for text in file.warnings:
        warn(text)
    return file


def _identify_export(module: nn.Module, given: InputSpec, usage: Usage) -> str | None:
    own = read_own_input(module)
    size = given.size or own["size"] or DEFAULT_SIZE
    for channels in [given.channels] if given.channels else [3, 1]:
        if fingerprint := fingerprint_module(module, example_images(channels, size, *IDENTITY)):
            return repr((fingerprint, replace(given, channels=channels), usage, own))
    return None


def _remember(key: str, file: ModuleFile) -> None:
    _cache[key] = file
    while len(_cache) > 1:
        size = sum(len(part) for cached in _cache.values() for part in cached.parts)
        if size <= _MAX_CACHED_BYTES and len(_cache) <= _MAX_CACHED_EXPORTS:
            break
        _cache.popitem(last=False)


def warn_of_training_hooks(module: nn.Module) -> None:
    """Warns of the methods with which a LightningModule defines its training."""
    hooks = []
    for name in _TRAINING_HOOKS:
        with contextlib.suppress(AttributeError):
            if "lightning" not in getattr(module, name).__module__.partition(".")[0]:  # the base class has stubs
                hooks.append(name)
    if hooks:
        warn(
            f"mp trains only the forward of {type(module).__name__}, and ignores its {' and '.join(hooks)}: "
            "pass a loss as training_method=, and the optimizer as optimizer= and lr="
        )
