"""Makes a library's model cheap to trace, and gives it weights with which every layer affects the result."""

import contextlib
import re
from collections.abc import Callable
from typing import Any
from unittest import mock

import torch
from torch import Tensor, nn

# mp draws its own random numbers. At this rate, dropout and drop path stay in the graph but drop nothing.
_DROP_RATE = 1e-12


class Skipped(nn.Module):
    """Replaces a removed block."""

    def forward(self, x: Any, *_args: Any, **_kwargs: Any) -> Any:
        return x.clone() if isinstance(x, Tensor) else x  # the next block may start with an in-place ReLU


def build_reduced(build: Callable[[], nn.Module], size: int) -> nn.Module:
    with contextlib.ExitStack() as stack:
        # most of these weights are removed, and the others are drawn below
        for name in "uniform_", "normal_", "erfinv_":
            stack.enter_context(mock.patch.object(Tensor, name, lambda t, *_args, **_kwargs: t.zero_()))
        net = build()
    _remove_repeated_blocks(net, size)
    _draw_weights(net)
    for module in net.modules():
        for name, value in vars(module).items():
            if isinstance(value, float) and 0 < value < 1 and (name == "p" or "drop" in name):
                setattr(module, name, _DROP_RATE)
    return net.train()


def build_narrow(build: Callable[[], nn.Module]) -> nn.Module:
    """Divides the widths by 8, for a model that has no argument for them."""

    def narrow(init: Callable[..., None], widths: int) -> Callable[..., None]:
        return lambda self, *args, **kwargs: init(
            self, *(n if n % 8 else n // 8 for n in args[:widths]), *args[widths:], **kwargs
        )

    with contextlib.ExitStack() as stack:
        for layer, widths in (nn.Conv2d, 2), (nn.Linear, 2), (nn.BatchNorm2d, 1):
            stack.enter_context(mock.patch.object(layer, "__init__", narrow(layer.__init__, widths)))
        return build()


def _remove_repeated_blocks(net: nn.Module, size: int) -> None:
    """Removes the blocks that keep their input's shape and differ from an earlier one only in their sizes."""
    keeps_shape: dict[nn.Module, bool] = {}

    def record(block: nn.Module, args: tuple[Any, ...], output: Any) -> None:
        keeps_shape[block] = bool(args) and _list_shapes(args[0]) == _list_shapes(output)

    with contextlib.ExitStack() as stack, torch.no_grad():
        for module in net.modules():
            stack.enter_context(module.register_forward_hook(record))
        net.eval()(torch.zeros(1, 3, size, size))
    kinds = set()

    def visit(parent: nn.Module) -> None:
        for name, block in parent.named_children():
            if name == "serial_blocks4":  # only these blocks connect CoaT's last class token to the image
                continue
            is_numbered = re.search(r"\d[a-z]?$", name)
            if is_numbered and keeps_shape.get(block) and sum(p.dim() > 1 for p in block.parameters()) > 1:
                kind = _describe_kind(block)
                if kind in kinds:
                    setattr(parent, name, Skipped())
                    continue
                kinds.add(kind)
            visit(block)

    visit(net)


def _list_shapes(value: Any) -> Any:
    return [_list_shapes(v) for v in value] if isinstance(value, (list, tuple)) else getattr(value, "shape", None)


def _describe_kind(block: nn.Module) -> tuple[Any, ...]:
    """The classes of a block's modules, and whether each shifts its windows."""
    return tuple((type(m), bool(torch.tensor(getattr(m, "shift_size", 0)).any())) for m in block.modules())


@torch.no_grad()
def _draw_weights(net: nn.Module) -> None:
    for name, p in net.named_parameters():
        if not p.requires_grad:
            continue
        if p.squeeze().dim() > 1:
            p.uniform_(-1, 1).mul_((3 / p.squeeze()[0].numel()) ** 0.5)
        elif "bias" in name:
            p.uniform_(-0.1, 0.2)
        elif p.numel() > 1 or not p.any():
            p.uniform_(0.5, 1)
    for name, buffer in net.named_buffers():
        if name.endswith(("running_var", "threshold")):  # MeanSparse does nothing at its initial threshold of 0
            buffer.uniform_(0.1, 0.3)


@torch.no_grad()
def calibrate_norms(net: nn.Module, images: Tensor) -> None:
    """Sets the running statistics near those of the images, so that activations neither vanish nor explode in
    evaluation mode.
    """

    def calibrate(norm: Any, args: tuple[Tensor, ...]) -> None:
        variance, mean = torch.var_mean(args[0].transpose(0, 1).flatten(1), 1)
        norm.running_mean.copy_(0.9 * mean)
        norm.running_var.copy_(variance + 0.1 * variance.mean() + 0.01)

    modes = {module: module.training for module in net.modules()}
    with contextlib.ExitStack() as stack:
        for module in modes:
            if isinstance(module, nn.modules.batchnorm._BatchNorm) and module.track_running_stats:
                stack.enter_context(module.register_forward_pre_hook(calibrate))
        net.eval()(images)
    net.train()  # clears what models such as LeViT cache
    for module, training in modes.items():
        module.training = training
