"""The operations of the format that are not ATen's.

Each takes the network's input, for its dtype and device, and then its own arguments.
"""

from collections.abc import Callable
from typing import Any

import torch


def _cast(images: torch.Tensor, x: torch.Tensor, dtype: str) -> torch.Tensor:
    if dtype == "float":
        return x.to(images.dtype)
    y = x.to(getattr(torch, dtype))
    return y.to(images.dtype) if y.is_floating_point() else y


def _scalar(images: torch.Tensor, number: float, dtype: str) -> torch.Tensor:
    return images.new_full((), number, dtype=images.dtype if dtype == "float" else getattr(torch, dtype))


class _WithGradient(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, y: torch.Tensor, _x: torch.Tensor, slope: list[torch.Tensor | None]) -> torch.Tensor:
        ctx.slope = slope[0]  # in a list, so that it gets a gradient only in a double backward pass
        return y.detach()

    @staticmethod
    def backward(ctx: Any, grad: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor, None]:
        return grad, grad if ctx.slope is None else grad * ctx.slope, None


def _with_gradient(
    _images: torch.Tensor, y: torch.Tensor, x: torch.Tensor, slope: torch.Tensor | None = None
) -> torch.Tensor:
    if not torch.compiler.is_compiling():
        return _WithGradient.apply(y, x, [slope])
    zero = (x - x.detach()).nan_to_num(0.0)  # torch.export would drop the Function's backward
    return y + (zero if slope is None else zero * slope.detach().nan_to_num(0.0))


def _pad_same(_images: torch.Tensor, x: torch.Tensor, kernel: int, stride: int, value: float) -> torch.Tensor:
    height, width = (max(kernel - (int(size) % stride or stride), 0) for size in x.shape[-2:])
    return torch.nn.functional.pad(x, [width // 2, width - width // 2, height // 2, height - height // 2], value=value)


def draw(
    images: torch.Tensor, training: bool, like: torch.Tensor, law: str, always: bool, low: int = 0, high: int = 1
) -> torch.Tensor:
    """The operation random, with PyTorch's generator.

    Noise that is only for training is replaced by its mean in evaluation.
    """
    is_drawn = training or always
    if law == "bernoulli":
        p = like.detach()
        return (torch.rand(p.shape, dtype=p.dtype, device=p.device) >= 1 - p).to(p.dtype) if is_drawn else p
    if law == "integer":
        return (
            torch.randint(low, high, like.shape, device=like.device)
            if is_drawn
            else torch.full_like(like, (low + high - 1) // 2, dtype=torch.int64)
        )
    if not is_drawn:
        return images.new_full(like.shape, 0.5 if law == "uniform" else 0.0)
    return (torch.rand if law == "uniform" else torch.randn)(like.shape, dtype=images.dtype, device=images.device)


OWN_OPERATIONS: dict[str, Callable[..., torch.Tensor]] = {
    "cast": _cast,
    "scalar": _scalar,
    "arange": lambda images, end: torch.arange(end, device=images.device),
    "pad_same": _pad_same,
    "with_gradient": _with_gradient,
}
