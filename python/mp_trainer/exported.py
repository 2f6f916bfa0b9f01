"""A network that mp_trainer.export or `mp checkpoint convert` wrote, as a PyTorch module:

    from mp_trainer.exported import load
    net = load("trained.safetensors").eval()
    logits = net(images)            # [N C H W], normalised as for training

It does what mp does, by the same operations, and needs no source of the network.
"""

from __future__ import annotations

import base64
import functools
import json
import os
import warnings
import zlib
from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

import torch
import torch.nn.functional as F
from safetensors import safe_open
from torch import nn

from ._export.graph import FORMAT, METADATA, OPERATIONS
from ._export.ops import OWN_OPERATIONS, draw
from .dataflow import find_last_uses, find_result, references
from .transform import Transform

_NO_HOOKS = (
    "the layers of a loaded network only hold its tensors and are never called, so a hook on one would not run: "
    "register it on the network itself, or load the state_dict into your own module"
)


class SizeWarning(UserWarning):
    """A network runs at an image size at which it may differ from the module that was exported."""


def load(path: str | os.PathLike[str]) -> Exported:
    """The network of a file, with its weights."""
    with safe_open(os.fspath(path), "pt") as file:
        metadata = file.metadata() or {}
        if METADATA not in metadata:
            raise ValueError(f"{path} has weights but no model graph: load it with mp_trainer.load")
        tensors = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118
        return Exported(json.loads(metadata[METADATA]), tensors, json.loads(metadata.get("mp.images", "{}")))


class _Tensors(nn.Module):
    """Holds the tensors of a layer under their names."""

    def _refuse_hook(self, *_: Any, **__: Any) -> NoReturn:
        raise RuntimeError(_NO_HOOKS)

    register_forward_hook = register_forward_pre_hook = _refuse_hook
    register_backward_hook = register_full_backward_hook = register_full_backward_pre_hook = _refuse_hook


class Exported(nn.Module):
    """The network that a file describes. Its state_dict has the names of the network that was exported.

    classes are the names of its outputs, or None. transform maps a Pillow image to its input.
    """

    classes: list[str] | None
    transform: Transform

    def __init__(
        self, described: Mapping[str, Any], tensors: Mapping[str, torch.Tensor], images: Mapping[str, Any] | None = None
    ) -> None:
        super().__init__()
        if described["version"] > FORMAT:
            raise ValueError(
                f"the network has format {described['version']}, "
                f"this version of mp_trainer reads up to {FORMAT}: upgrade it"
            )
        self.described = described
        self.classes, self.transform = (images or {}).get("classes"), Transform(images or {}, described["side"])
        self._normalization: tuple[list[float], list[float]] | None = None
        self.constants = [_constant(c) for c in described["constants"]]
        self._dead = find_last_uses(described)
        self._free = _overwritten(described)
        operations = {op for op, *_ in described["values"]}
        # torch.compile cannot trace a look-up in a schema, and would fall back to eager mode.
        self._keywords = {
            op: _keywords(op) for op in operations | {_in_place(described["values"][i][0]) for i in self._free}
        }
        for op, *args in described["values"]:
            if op == "parameter":
                self._put(args[0], nn.Parameter(tensors[args[0]].clone()))
            elif op == "buffer":
                self._put(args[0], tensors[args[0]].clone())
            elif not self._supports(op):
                raise ValueError(f"the network has an unsupported operation {op}")
        for name, index in described.get("kept", {}).items():
            self._put(name, self.constants[index].clone())
        stored = self.state_dict(keep_vars=True)
        for alias, name in described.get("structure", {}).get("aliases", {}).items():
            if name in stored:
                self._put(alias, stored[name])

    def include_normalization(self) -> None:
        """Moves the normalisation from transform into the network, which then takes pixel values from 0 to 1."""
        if self._normalization is None:
            spec = self.transform.spec
            self._normalization = (spec["mean"], spec["std"])
            spec |= {"mean": [0.0] * spec["channels"], "std": [1.0] * spec["channels"]}

    def _supports(self, op: str) -> bool:
        return op in OPERATIONS or op in ("input", "constant", "item")

    @property
    def is_randomised(self) -> bool:
        """Whether the network draws random numbers in evaluation mode."""
        return any(v[0] == "random" and v[3] for v in self.described["values"])

    def _put(self, name: str, value: torch.Tensor) -> None:
        *path, last = name.split(".")
        at: nn.Module = self
        for part in path:
            if part not in at._modules:  # add_module would refuse a layer called transform
                at._modules[part] = _Tensors()
            at = at._modules[part]
        if isinstance(value, nn.Parameter):
            at.register_parameter(last, value)
        else:
            at.register_buffer(last, value)

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        # on a layer that was replaced
        if not torch.compiler.is_compiling() and any(_has_hooks(m) for m in self.modules() if m is not self):
            raise RuntimeError(_NO_HOOKS)
        self._check_size(images)
        if self._normalization:
            mean, std = (torch.tensor(numbers).view(-1, 1, 1).to(images) for numbers in self._normalization)
            images = (images - mean) / std
        values: list[Any] = []
        for i in range(len(self.described["values"])):
            values.append(self.compute_value(i, values, images, may_overwrite=i in self._free))
            for j in self._dead.get(i, ()):
                values[j] = None
        return values[find_result(self.described)]

    def _check_size(self, images: torch.Tensor) -> None:
        """Warns of the sizes that mp refuses, as in Graph.checkSize of the Go package model."""
        traced = self.described["side"]
        step = self.described.get("side_step")
        is_fixed = self.described.get("any_side") is False  # absent while the export tries other sizes
        if not is_fixed and not step:
            return

        for size in images.shape[2:]:
            if not isinstance(size, int):  # a tracer's placeholder
                continue
            is_checked = (size - traced) % step == 0 if step else size == traced
            if not is_checked:
                sizes = f"{traced} px" + (f" and steps of {step} from it" if step else "")
                warnings.warn(
                    f"{self.described['name']} was exported for {sizes}, so its results for {size} px may be wrong: "
                    "resize the images, or load its state_dict into the original module",
                    SizeWarning,
                    stacklevel=2,
                )
                return

    def compute_value(
        self, i: int, values: Sequence[Any] | Mapping[int, Any], images: torch.Tensor, *, may_overwrite: bool = False
    ) -> Any:
        """Value i of the graph, from earlier values."""

        def given(a: Any) -> Any:
            if isinstance(a, str) and a.startswith("%"):
                return values[int(a[1:])]
            if isinstance(a, str) and a in ("inf", "-inf", "nan"):
                return float(a)
            if isinstance(a, list):
                return [given(x) for x in a]
            if isinstance(a, dict):
                return images.shape[0] * a["batch"] if "batch" in a else images.shape[-1] // a["patch"]
            return a

        op, *args = self.described["values"][i]
        if op == "input":
            return images
        if op == "constant":
            constant = self.constants[args[0]]
            return constant.to(images.device, images.dtype if constant.is_floating_point() else constant.dtype)
        if op in ("parameter", "buffer"):
            *path, name = args[0].split(".")
            return getattr(functools.reduce(lambda at, part: at._modules[part], path, self), name)
        args = given(list(args))  # torch.compile of 2.6 unpacks into a tuple
        if op == "random":
            return draw(images, self.training, *args)
        if op in OWN_OPERATIONS:
            return OWN_OPERATIONS[op](images, *args)
        if may_overwrite and (op != "add.Tensor" or (args[0].shape, args[0].dtype) == (args[1].shape, args[1].dtype)):
            op = _in_place(op)
        return self._call(op, args)

    def _call(self, op: str, args: list[Any]) -> Any:
        if op == "item":
            return args[0][args[1]]
        if op == "dropout":
            return F.dropout(args[0], args[1], self.training)
        if op == "feature_dropout":
            return torch.feature_dropout(args[0], args[1], self.training)
        if op == "drop_path":
            if not self.training:
                return args[0]
            keep = 1 - args[1]
            return args[0] * args[0].new_empty((len(args[0]),) + (1,) * (args[0].dim() - 1)).bernoulli_(keep).div_(keep)
        if op == "batch_norm":
            x, weight, bias, mean, variance, momentum, eps = args
            return F.batch_norm(x, mean, variance, weight, bias, self.training or mean is None, momentum, eps)
        if op == "adaptive_avg_pool2d" and args[1] == [1, 1] and torch.compiler.is_dynamo_compiling():
            # torch 2.11 generates invalid code for the pooling's backward pass in ConvNeXt
            return args[0].mean((-2, -1), keepdim=True)
        if op == "scaled_dot_product_attention" and len(args) > 4 and not self.training:
            args[4] = 0.0
        name, _, overload = op.partition(".")
        function = getattr(getattr(torch.ops.aten, name), overload or "default")
        named = {keyword: args[i] for i, keyword in self._keywords.get(op, ()) if i < len(args)}
        return function(*args[: len(args) - len(named)], **named)


def _has_hooks(m: nn.Module) -> bool:
    return bool(m._forward_hooks or m._forward_pre_hooks or m._backward_hooks or m._backward_pre_hooks)


def _in_place(op: str) -> str:
    name, dot, overload = op.partition(".")
    return f"{name}_{dot}{overload}"


def _keywords(op: str) -> tuple[tuple[int, str], ...]:
    """The positions and names of an operation's keyword-only arguments. Only ATen's operations have any."""
    name, _, overload = op.partition(".")
    function = getattr(getattr(torch.ops.aten, name, None), overload or "default", None)
    return tuple((i, a.name) for i, a in enumerate(function._schema.arguments) if a.kwarg_only) if function else ()


def _overwritten(described: Mapping[str, Any]) -> set[int]:
    """The calls that may overwrite their first argument, as networks written with care do: nothing else needs it,
    gradients included.
    """
    values, uses = described["values"], [0] * len(described["values"])
    for i in references([described["result"], *values]):
        uses[i] += 1
    made = {"conv2d", "linear", "batch_norm", "add.Tensor", "group_norm", "layer_norm"}
    found = set()
    for i, (op, *args) in enumerate(values):
        if (
            op in ("relu", "relu6", "hardtanh", "add.Tensor")
            and uses[int(args[0][1:])] == 1
            and values[int(args[0][1:])][0] in made
        ):
            found.add(i)
    return found


def _constant(described: Mapping[str, Any]) -> torch.Tensor:
    raw = bytearray(zlib.decompress(base64.b64decode(described["data"])))
    kind = getattr(torch, described["type"])
    if not raw:
        return torch.empty(described["shape"], dtype=kind)
    return torch.frombuffer(raw, dtype=kind).reshape(described["shape"])
