"""Finds the place of the classifier head that was removed from a module, by watching one forward pass."""

import contextlib
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

# After a linear layer, only its name shows whether an Identity stands for a head or for an optional activation.
_HEAD_NAMES = ("fc", "_fc", "head", "heads", "classifier", "classif", "linear", "last_linear")
_ACTIVATIONS = ("relu", "leaky_relu", "_prelu_kernel", "elu", "gelu", "silu", "mish", "hardswish", "hardtanh", "tanh")
_COPIES = ("clone", "_to_copy", "_unsafe_view", "as_strided", "empty", "_log_softmax")


class _Operations(TorchDispatchMode):
    """Records the names of the operations that compute new values, except for pooling."""

    def __init__(self) -> None:
        super().__init__()
        self.names: list[str] = []

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        name = func._opname.removesuffix("_")
        is_pooling = "pool" in name or name in ("mean", "amax")
        if not (func.is_view or is_pooling or name in _COPIES):
            self.names.append(name)
        return func(*args, **(kwargs or {}))


def restore_head(net: nn.Module, images: Tensor) -> bool:
    """Puts a layer with one output where a submodule of net lacks its head. Returns whether it found such a place."""
    for backbone in (m for m in net.children() if _is_timm_backbone(m)):
        backbone.reset_classifier(1)
        return True
    candidates = [m for name, m in net.named_modules() if "." in name and (_is_empty(m) or _is_timm_backbone(m))]
    if not candidates:
        return False
    calls: list[tuple[nn.Module, Any, int]] = []  # a module, its output's shape, and the number of operations so far
    with contextlib.ExitStack() as hooks, torch.no_grad(), _Operations() as operations:
        for m in candidates:
            hooks.enter_context(
                m.register_forward_hook(
                    lambda m, _, out: calls.append((m, getattr(out, "shape", None), len(operations.names)))
                )
            )
        shape = net.eval()(images).shape
    called = [m for m, *_ in calls]
    final = [
        m
        for m, returned, count in reversed(calls)
        if returned == shape and count == len(operations.names) and called.count(m) == 1
    ]
    places = [
        (parent, name)
        for m in final
        for parent in net.modules()
        for name, child in parent._modules.items()
        if child is m
    ]
    named = [(parent, name) for parent, name in places if name in _HEAD_NAMES and not _has_named_head(parent)]
    last = operations.names[-1] if operations.names else ""
    declares_classes = any(getattr(m, "num_classes", None) == shape[1] for m in net.modules())
    returns_features = (last in _ACTIVATIONS or last.endswith("_norm")) and not declares_classes
    if backbones := [m for m in final if _is_timm_backbone(m)]:
        backbones[0].reset_classifier(1)
    elif named or places and returns_features:
        empty, head = getattr(*(named or places)[0]), nn.Linear(shape[1], 1)
        for parent, name in places:
            if getattr(parent, name) is empty:
                setattr(parent, name, head)
    else:
        return False
    return True


def _has_named_head(module: nn.Module) -> bool:
    return any(
        name in ("fc", "head", "heads", "classifier") and next(child.parameters(), None) is not None
        for name, child in module.named_children()
    )


def _is_empty(module: nn.Module) -> bool:
    """Whether a module has the form of nn.Identity, which tutorials also write by hand."""
    return (
        isinstance(module, nn.Identity)
        or type(module).__name__ == "Identity"
        or type(module) is nn.Sequential
        and not len(module)
    )


def _is_timm_backbone(module: nn.Module) -> bool:
    return getattr(module, "num_classes", None) == 0 and hasattr(module, "reset_classifier")
