"""Decompositions of the operations at which PyTorch's tables end, as far as the format lacks them.

Each takes the operation and its arguments, and raises NotImplementedError for a case that it does not cover. What it
computes from sizes alone becomes a constant. None accumulates with atomic additions, so gradients are deterministic on
GPUs too.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

_MAX_COMPARISONS = 1 << 24  # of indices with positions, for one image


def _convolve(
    _: Any,
    x: Tensor,
    weight: Tensor,
    bias: Any,
    stride: Any,
    padding: Any,
    dilation: Any,
    transposed: bool,
    extra: Any,
    groups: int,
) -> Tensor:
    if x.dim() == 3:
        return _convolve(
            _,
            x[:, :, None],
            weight[:, :, None],
            bias,
            [1, *stride],
            [0, *padding],
            [1, *dilation],
            transposed,
            [0, *extra],
            groups,
        )[:, :, 0]
    if transposed:
        return F.conv_transpose2d(x, weight, bias, stride, padding, extra, groups, dilation)
    return F.conv2d(x, weight, bias, stride, padding, dilation, groups)


def _fold(
    _: Any,
    x: Tensor,
    size: Sequence[int],
    kernel: Sequence[int],
    dilation: Sequence[int],
    padding: Sequence[int],
    stride: Sequence[int],
) -> Tensor:
    """A transposed convolution whose kernels each put one element of a patch in its place."""
    steps, rest = zip(
        *(divmod(size[i] + 2 * padding[i] - dilation[i] * (kernel[i] - 1) - 1, stride[i]) for i in range(2)),
        strict=True,
    )
    area = math.prod(kernel)
    channels = x.shape[-2] // area
    kernels = torch.eye(area, dtype=x.dtype).view(area, 1, *kernel).repeat(channels, 1, 1, 1)
    return F.conv_transpose2d(
        x.unflatten(-1, [n + 1 for n in steps]), kernels, None, stride, padding, rest, channels, dilation
    )


def _resample(op: Any, x: Tensor, size: Sequence[int], *options: Any) -> Tensor:
    """Interpolation is linear and separable, so its result for an identity matrix gives the weights of an axis."""
    corners = [a for a in options[:1] if isinstance(a, bool)]
    scale_h, scale_w = [*options[len(corners) :], None, None][:2]
    rows, columns = (
        op(torch.eye(old, dtype=torch.float64)[None, None], [new, old], *corners, scale, None)[0, 0]
        for old, new, scale in zip(x.shape[2:], size, (scale_h, scale_w), strict=True)
    )
    return (rows @ (x.double() @ columns.T)).to(x.dtype)  # in a graph, every float has the network's precision


def _resample_by_factors(op: Any, x: Tensor, size: Sequence[int] | None, *options: Any) -> Tensor:
    *corners, scales = options
    size = size or [int(old * scale) for old, scale in zip(x.shape[2:], scales, strict=True)]
    return _resample(op.overloadpacket.default, x, size, *corners, *(scales or ()))


def _match(index: Tensor, count: int) -> Tensor:
    """Which of the indices [... M] equals each position: [... count M]."""
    if math.prod(n for n in (*index.shape, count) if isinstance(n, int)) > _MAX_COMPARISONS:
        raise NotImplementedError
    return index.unsqueeze(-2) == torch.arange(count)[:, None]


def _find_last(matches: Tensor) -> Tensor:
    return (matches * torch.arange(matches.shape[-1])).amax(-1)


def _scatter(op: Any, x: Tensor, dim: int, index: Tensor, source: Tensor) -> Tensor:
    x, index, source = (t.transpose(dim, -1) for t in (x, index, source))
    if not x.shape[:-1] == index.shape[:-1] == source.shape[:-1]:
        raise NotImplementedError
    matches, source = _match(index, x.shape[-1]), source.narrow(-1, 0, index.shape[-1])
    if op._opname == "scatter_add":
        return (x + torch.where(matches, source.unsqueeze(-2), 0).sum(-1)).transpose(dim, -1)
    return torch.where(matches.any(-1), source.gather(-1, _find_last(matches)), x).transpose(dim, -1)


def _index_put(_: Any, x: Tensor, indices: Sequence[Tensor | None], values: Tensor, accumulate: bool = False) -> Tensor:
    given = {d: index for d, index in enumerate(indices) if index is not None}
    first, last = min(given), max(given)
    if len(given) != last - first + 1 or any(index.dtype in (torch.bool, torch.uint8) for index in given.values()):
        raise NotImplementedError
    flat = (
        given[first] % x.shape[first]
        if isinstance(x.shape[first], int)
        else torch.where(given[first] < 0, given[first] + x.shape[first], given[first])
    )
    for d in range(first + 1, last + 1):
        flat = flat * x.shape[d] + given[d] % x.shape[d]
    before, after = x.shape[:first], x.shape[last + 1 :]
    values = values.expand(*before, *flat.shape, *after).reshape(*before, -1, *after).transpose(first, -1)
    old = x.flatten(first, last).transpose(first, -1)
    matches = _match(flat.flatten(), old.shape[-1])
    new = (
        old + values @ matches.T.to(x.dtype)
        if accumulate
        else torch.where(matches.any(-1), values.index_select(-1, _find_last(matches)), old)
    )
    return new.transpose(first, -1).reshape(x.shape)


def _diagonal(_: Any, x: Tensor, offset: int = 0, dim1: int = 0, dim2: int = 1) -> Tensor:
    x = x.movedim((dim1, dim2), (-2, -1))
    rows, columns = x.shape[-2:]
    index = (
        torch.arange(rows) * columns + torch.arange(rows)
        if rows == columns and not offset
        else torch.arange(rows * columns).view(rows, -1).diagonal(offset)
    )
    return x.flatten(-2).index_select(-1, index)


def _scan(op: Any, x: Tensor, dim: int, dtype: torch.dtype | None = None) -> Tensor:
    """cumsum or cumprod in a logarithmic number of steps (Hillis and Steele).

    PyTorch's decomposition needs quadratic memory.
    """
    if not isinstance(x.shape[dim], int):
        raise NotImplementedError
    combine, neutral = (torch.add, 0) if op._opname == "cumsum" else (torch.mul, 1)
    x = x.to(dtype or (x.dtype if x.is_floating_point() else torch.int64)).transpose(dim, -1)
    x = x.unflatten(-1, [x.shape[-1]])  # fails for another image size, which might need more steps
    for level in range((x.shape[-1] - 1).bit_length()):
        x = combine(x, F.pad(x[..., : -(1 << level)], [1 << level, 0], value=neutral))
    return x.transpose(dim, -1)


def _product(_: Any, x: Tensor, dim: int, keepdim: bool = False, dtype: torch.dtype | None = None) -> Tensor:
    last = x.cumprod(dim, dtype=dtype).select(dim, -1)
    return last.unsqueeze(dim) if keepdim else last


def _asin(_: Any, x: Tensor) -> Tensor:
    return 2 * (x / (1 + ((1 - x) * (1 + x)).sqrt())).atan()


def _atan2(_: Any, y: Tensor, x: Tensor) -> Tensor:
    """Divides by the larger coordinate, so that the gradient is finite on the axes."""
    is_steep, turn = y.abs() > x.abs(), torch.where(y < 0, -math.pi, math.pi)
    larger = torch.where(is_steep, y, x)
    angle = (torch.where(is_steep, x, y) / larger.masked_fill(larger == 0, 1)).atan()
    return torch.where(is_steep, turn / 2 - angle, angle + turn * (x < 0))


def _average_along_depth(_: Any, x: Tensor, kernel: Sequence[int], stride: Sequence[int] = (), *others: Any) -> Tensor:
    """The case of avg_pool3d that local response normalisation uses."""
    if list(kernel[1:]) != [1, 1] or set(stride) != {1} or others:
        raise NotImplementedError
    return x.unfold(-3, kernel[0], 1).mean(-1)


def _attend_in_groups(
    _: Any, q: Tensor, k: Tensor, v: Tensor, *args: Any, scale: float | None = None, enable_gqa: bool = False
) -> Tensor:
    k, v = (t.repeat_interleave(q.shape[-3] // t.shape[-3], -3) if enable_gqa else t for t in (k, v))
    return F.scaled_dot_product_attention(q, k, v, *args, scale=scale)


_INTERPOLATIONS = (
    "upsample_nearest2d",
    "upsample_bilinear2d",
    "upsample_bicubic2d",
    "_upsample_nearest_exact2d",
    "_upsample_bilinear2d_aa",
    "_upsample_bicubic2d_aa",
)

# By NAME.OVERLOAD, or NAME for all overloads.
PRIMITIVES: dict[str, Callable[..., Any]] = {
    "convolution": _convolve,
    "col2im": _fold,
    "scatter.src": _scatter,
    "scatter_add": _scatter,
    "index_put": _index_put,
    "_unsafe_index_put": _index_put,
    "_unsafe_index": lambda _, x, indices: torch.ops.aten.index(x, indices),
    "diagonal": _diagonal,
    "cumsum": _scan,
    "cumprod": _scan,
    "prod.dim_int": _product,
    "tan": lambda _, x: x.sin() / x.cos(),
    "sinh": lambda _, x: (x.expm1() - (-x).expm1()) / 2,
    "cosh": lambda _, x: (x.exp() + (-x).exp()) / 2,
    "asin": _asin,
    "acos": lambda _, x: math.pi / 2 - x.asin(),
    "atan2": _atan2,
    "hypot": lambda _, a, b: (a.square() + b.square()).sqrt(),
    "avg_pool3d": _average_along_depth,
    "bilinear": lambda _, a, b, weight, bias=None: (
        torch.einsum("...i,oij,...j->...o", a, weight, b) + (0 if bias is None else bias)
    ),
    "erfc": lambda _, x: 1 - x.erf(),
    "exp2": lambda _, x: 2.0**x,
    "scaled_dot_product_attention": _attend_in_groups,
    **{f"{name}.default": _resample for name in _INTERPOLATIONS},
    **{f"{name}.vec": _resample_by_factors for name in _INTERPOLATIONS},
}
