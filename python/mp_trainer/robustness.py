"""Attacks under the conventions of AutoAttack and RobustBench.

Pixels and eps are in [0, 1], a module normalises its own input, and accuracies are fractions.
"""

from __future__ import annotations

import contextlib
import enum
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from ._call import Call, start_call
from ._display import shorten_tracebacks
from ._gpus import count_gpus, start_cluster
from ._method.options import attack_flags
from ._process import InputError
from ._robustbench import FOLDERS, read_test_set
from .inputs import is_path
from .resulttypes import Data, Function, Model, Option, Path

if TYPE_CHECKING:
    import numpy as np
    import torch
    from torch import Tensor, nn

    type Network = nn.Module | Callable[[Tensor], Any] | Model

_DEFAULT_BATCH = 50  # of mp attack


class Accuracies(NamedTuple):
    """The fractions of images that are classified correctly: without an attack, and both without and under it."""

    clean: float
    robust: float


@shorten_tracebacks
def perturb(
    model: Network,
    x: Any,
    y: Any = None,
    *,
    eps: float | str | None = None,
    norm: str = "Linf",
    attack: Function | tuple[str, Function] | Sequence[Function | tuple[str, Function]] | None = None,
    steps: int | None = None,
    targeted: int | str | Sequence[int] | Tensor | None = None,
    surrogate: Network | None = None,
    batch_size: int | None = None,
    seed: int | None = None,
    device: int | str | torch.device | None = None,
    coordinator: str | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Any:
    """Returns adversarial images with the order, shape, dtype and device of x.

    x is a tensor or array [N C H W] of square images from 0 to 1, and y has their class indices; the default is the
    model's predictions. For a dataset as x, the result is a float32 tensor. A module, also one that a plain
    function calls, is attacked in eval mode, and is unchanged afterwards.

    The default attack is "fast", or "pgd" if targeted is a class or has one for each image. With a list of attacks, an
    image comes from the first that succeeds on it.

    norm is "Linf", "L2" or "L1". eps defaults to 8/255 in Linf. An attack that may leave this threat model is refused.
    Other keywords are those of attack.
    """
    from ._samples import is_array

    if is_path(x):
        raise InputError("perturb needs images in memory: for files, call attack with save=")
    if is_array(x) and str(x.dtype).removeprefix("torch.") not in ("float32", "float64"):
        is_integer = "int" in str(x.dtype)
        raise InputError(
            f"x has the dtype {x.dtype}, which would round the perturbations: "
            f"pass x.float(){' / 255' if is_integer else ''}, or the same in NumPy"
        )
    if is_array(x) and x.ndim not in (3, 4):
        raise InputError(f"x has the shape {list(x.shape)}: pass a batch of images [N C H W]")
    if is_array(x) and len(x) == 0:
        return x[:0]
    if options.keys() & {"images", "image_list", "save"}:
        raise InputError("perturb returns every image: remove images=, image_list= and save=, or slice x")

    keywords = {"steps": steps, "targeted": targeted, "surrogate": surrogate, "batch_size": batch_size, "seed": seed}
    with start_call("pixels", options, device=device, coordinator=coordinator, quiet=quiet, **keywords) as call:
        path = os.path.join(call.scratch, "adversarial.safetensors")
        call.options |= _describe_threat(norm, eps) | {"save": path}
        call.add_data(x if y is None else (x, y))
        assert call.stored is not None
        if call.stored.size is None:
            raise InputError("perturb needs square images of one size: crop or pad them first")
        is_pair = isinstance(attack, tuple) and len(attack) == 2 and callable(attack[1])  # an attack with its loss
        _run_attack(call, model, [attack] if is_pair else attack)
        images = _read_adversarial(path)
        if images.shape[1] != call.stored.channels:
            raise InputError(
                f"x has {call.stored.channels} channels, but the model takes {images.shape[1]}: convert the images first"
            )
    return _restore_format(images, x)


@shorten_tracebacks
def benchmark(
    model: Network,
    dataset: Data | None = None,
    *,
    eps: float | str | Sequence[float | str] | None = None,
    norm: str | Sequence[str] = "Linf",
    attack: Function | Sequence[Function | tuple[str, Function]] | None = None,
    images: int | None = None,
    n_examples: int | None = None,
    data_dir: Path | None = None,
    preprocessing: str | Callable[[Any], Any] | None = None,
    threat_model: str | None = None,
    targeted: int | str | Sequence[int] | Tensor | None = None,
    steps: int | None = None,
    surrogate: Network | None = None,
    batch_size: int | None = None,
    seed: int | None = None,
    device: int | str | torch.device | None = None,
    coordinator: str | None = None,
    quiet: bool | None = None,
    **options: Option,
) -> Accuracies:
    """Returns the clean and the robust accuracy as fractions, on all images unless images limits them.

    dataset is a pair (x, y), a Dataset, a Hugging Face dataset or a path, with pixels from 0 to 1. With several attacks
    or norms, an image is robust only if it resists all.

    As in RobustBench, dataset may be "cifar10", "cifar100" or "imagenet" in data_dir, with its preprocessing.
    n_examples and threat_model are other names of images and norm. The other arguments are those of perturb.
    """
    if isinstance(model, (list, tuple)):
        raise InputError("benchmark takes one model: call it for each")
    if n_examples is not None and images is not None:
        raise InputError("n_examples is another name of images: pass only one")
    images = images if n_examples is None else n_examples
    name = _name_test_set(dataset, data_dir)
    if name:
        dataset = read_test_set(name, data_dir or "data", images, preprocessing)
    elif data_dir is not None or preprocessing is not None:
        raise InputError(f"data_dir and preprocessing apply only if dataset is one of {list(FOLDERS)}: remove them")

    keywords = {"images": images, "steps": steps, "surrogate": surrogate, "batch_size": batch_size, "seed": seed}
    options |= {"targeted": targeted}
    with start_call("pixels", options, device=device, coordinator=coordinator, quiet=quiet, **keywords) as call:
        call.options |= _describe_threat(getattr(threat_model, "value", threat_model) or norm, eps)
        call.add_data(dataset, name=name)
        call.require_labels("benchmark", "test")
        if call.stored and call.stored.normalization and call.stored.size is None:
            raise InputError("benchmark needs square images: crop or pad them first")
        result = _run_attack(call, model, attack)

    rows = result["rows"]
    combined = [*result.get("worst_cases", []), *result.get("unions", [])]
    robust = min([row["robust_top1"] for row in rows] + [case["top1"] for case in combined])
    count = rows[0]["images"]
    return Accuracies(*(round(percent * count / 100) / count for percent in (rows[0]["clean_top1"], robust)))


def _name_test_set(dataset: Any, data_dir: Path | None) -> str | None:
    """Returns RobustBench's name for dataset, or None for other data. Without data_dir, an existing path wins."""
    if dataset is None and data_dir is not None:
        return "cifar10"
    name = dataset.value if isinstance(dataset, enum.Enum) else dataset
    if isinstance(name, str) and name in FOLDERS and (data_dir is not None or not os.path.exists(name)):
        return name
    return None


def _describe_threat(norm: Any, eps: Any) -> dict[str, Any]:
    """Returns the options norm and eps of mp attack."""
    norms = [name.lower() for name in ([norm] if isinstance(norm, str) else norm)]
    if eps is None and norms != ["linf"]:
        raise InputError(f"norm={norm!r} needs eps: typical values for CIFAR-10 are 0.5 in L2 and 12 in L1")
    values = list(eps) if isinstance(eps, (list, tuple)) else [8 / 255 if eps is None else eps]
    texts = [value if isinstance(value, str) else repr(float(value)) for value in values]
    return {"norm": norms, "eps": texts}


def _run_attack(call: Call, model: Any, attack: Any) -> Mapping[str, Any]:
    options = call.options
    call.add_targets()
    call.add_models(model)
    if attack is None and not options.keys() & {"targeted", "targets_file", "shared"}:
        attack = "fast"
    options["strict_threat_model"] = True
    options.setdefault("images", 0)
    options.setdefault("every_step", False)
    if call.stored and call.stored.size:  # eps refers to the caller's pixels, even if the model resizes them
        options.setdefault("original_pixels", True)

    given = {"loss": None, "hyperparameters": None, **options, "attack": attack}
    flags = attack_flags(given, call.scratch, lambda flags: call.run("attack", flags))
    with contextlib.ExitStack() as stack:
        if _should_share_gpus(call):
            flags |= {"coordinator": stack.enter_context(start_cluster(call.scratch)), "wait": "120s"}
        result: Mapping[str, Any] = call.run("attack", flags)
    return result


def _should_share_gpus(call: Call) -> bool:
    options = call.options
    has_choice = any(name in options or os.environ.get(f"MP_{name.upper()}") for name in ("device", "coordinator"))
    has_one_batch = call.stored is not None and call.stored.count <= int(options.get("batch_size", _DEFAULT_BATCH))
    return not has_choice and not has_one_batch and "shared" not in options and count_gpus() > 1


def _read_adversarial(path: str) -> np.ndarray:
    """Returns the images [N C S S] of a file from --save, in the order of the data."""
    from safetensors import safe_open

    with safe_open(path, "np") as file:
        return file.get_tensor("images")[file.get_tensor("ids").argsort()]


def _restore_format(images: np.ndarray, x: Any) -> Any:
    """Returns float32 images [N C S S] in the format of x."""
    import numpy as np

    from ._samples import is_array, to_numpy

    if not is_array(x):
        torch = sys.modules.get("torch")
        return torch.from_numpy(images) if torch else images
    is_channels_last = x.ndim == 4 and tuple(x.shape) != images.shape
    images = np.ascontiguousarray(images.transpose(0, 2, 3, 1) if is_channels_last else images).reshape(x.shape)

    clean = to_numpy(x)
    if clean.dtype == np.float64:  # k / 255 is not the same number in float32
        images = np.where(images == clean.astype(np.float32), clean, images)
    return x.new_empty(x.shape).copy_(sys.modules["torch"].from_numpy(images)) if hasattr(x, "detach") else images
