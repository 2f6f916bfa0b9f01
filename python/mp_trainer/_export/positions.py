"""Follows positions in the image through a graph, to find which values are feature maps and in which layout.

The positions of a value are a complex tensor of its shape: x + iy, from 0 to 1, of the place in the image that each
element describes, or 0 for an element without one, such as padding or a class token. They move as the elements do, so
windows and shifts need no rules.
"""

import math
from collections.abc import Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

from ..dataflow import find_last_uses, references
from ..exported import Exported

_MOVES = frozenset(
    """
    reshape flatten unflatten permute transpose t squeeze unsqueeze expand expand_as repeat slice select narrow cat
    stack roll flip item unfold split split_with_sizes chunk unbind slice_scatter select_scatter index_select gather
    im2col pixel_shuffle pixel_unshuffle channel_shuffle
    """.split()  # noqa: SIM905
)
_RESAMPLERS = (
    "conv2d",
    "conv_transpose2d",
    "max_pool2d",
    "avg_pool2d",
    "adaptive_avg_pool2d",
    "adaptive_max_pool2d",
    "upsample_",
    "pad_same",
)
_REDUCTIONS = {"mean.dim", "sum.dim_IntList", "amax", "amin", "max.dim", "min.dim", "logsumexp"}

# N is the batch, C channels, H and W rows and columns, and T tokens: a square grid in row-major order, with other
# tokens before or after it.
_LAYOUTS = ("NCHW", "NHWC", "NTC", "NCT", "TNC")
_TOLERANCE = 1e-4  # a tenth of the smallest pixel


def find_layouts(graph: Exported, values: Sequence[Any], images: Tensor, wanted: set[int]) -> dict[int, dict[str, Any]]:
    """The keys layout, prefix and suffix of those wanted values that are feature maps.

    values are the graph's for the images.
    """
    positions: dict[int, Any] = {}
    layouts, last_uses = {}, find_last_uses(graph.described)
    for i, (op, *args) in enumerate(graph.described["values"]):
        if op == "input":
            positions[i] = _make_grid(images.shape)
        elif any(j in positions for j in references(args)):
            positions[i] = (
                _move(graph, i, values, positions, images)
                if op.split(".")[0] in _MOVES
                else _follow(graph, i, values, positions, len(images))
            )
            if i in wanted and (layout := _match_layout(positions[i], len(images))):
                layouts[i] = layout
        for j in last_uses.get(i, ()):
            positions.pop(j, None)
    return layouts


def _move(graph: Exported, i: int, values: Sequence[Any], positions: dict[int, Any], images: Tensor) -> Any:
    """Applies an operation that only rearranges elements to their positions."""
    op, *args = graph.described["values"][i]
    moved = references(args[:2] if op.endswith("_scatter") else args[0])
    inputs = {j: values[j] for j in references(args)} | {
        j: positions[j] if j in positions else _make_blank(values[j]) for j in moved
    }
    return graph.compute_value(i, inputs, images)


def _follow(graph: Exported, i: int, values: Sequence[Any], positions: dict[int, Any], batch: int) -> Any:
    """The positions of a value that an operation computes from several elements."""
    op, *args = graph.described["values"][i]
    is_list = not isinstance(values[i], Tensor)
    out = values[i][0] if is_list else values[i]
    inputs = [positions[j] if j in positions else _make_blank(values[j]) for j in references(args)]
    first = inputs[0]
    if op in ("pad", "constant_pad_nd"):
        candidates = [F.pad(first, args[1])]
    elif op.startswith(_RESAMPLERS) and out.dim() == 4:
        candidates = [_resample(_average(first, [1]), out.shape, batch)]
    elif op in ("linear", "scaled_dot_product_attention"):
        candidates = [_average(first, [-1])]
    elif op in ("matmul", "bmm", "mm", "addmm") and inputs[-1].dim() > 1:
        candidates = [_average(inputs[-2], [-1]), _average(inputs[-1], [-2])]
    elif op == "einsum":
        candidates = [_contract(args[0], inputs, k) for k in range(len(inputs))]
    elif op in ("conv1d", "glu"):
        candidates = [_average(first, [-2] if op == "conv1d" else args[1:] or [-1])]
    elif op in _REDUCTIONS and len(args) > 1 and args[1] not in (None, []):
        candidates = [_average(first, args[1] if isinstance(args[1], list) else [args[1]]).reshape(out.shape)]
    else:  # element by element; the oldest operand of a sum is the residual
        candidates = [positions[j] for j in sorted(references(args)) if j in positions]
    chosen = _choose([c for c in candidates if _is_expandable(c.shape, out.shape)] or [_make_blank(out)]).expand(
        out.shape
    )
    return [chosen] * len(values[i]) if is_list else chosen


def _choose(candidates: list[Tensor]) -> Tensor:
    """The first positions that are spread over the image, unlike those of a pooled value."""
    if len(candidates) == 1:
        return candidates[0]
    spreads = [_measure_spread(c) for c in candidates]
    return next(c for c, spread in zip(candidates, spreads, strict=True) if spread >= max(spreads) * 0.6)


def _measure_spread(positions: Tensor) -> float:
    """The width plus the height of the area that the positions cover."""
    compact = _compact(positions)
    if not compact.numel():
        return 0.0
    return sum(
        max(float(part.max() - part.masked_fill(part == 0, 1).min()), 0.0) for part in (compact.real, compact.imag)
    )


def _resample(positions: Tensor, shape: Sequence[int], batch: int) -> Tensor:
    """The positions after a convolution or pool of [B 1 H W]. If they were lost, its input is taken to be upright."""
    plane = positions[0, 0]
    is_upright = _is_mostly_increasing(plane.real.T) and _is_mostly_increasing(plane.imag)
    was_lost = not plane.any()
    if shape[0] == batch and (is_upright or was_lost):
        return _make_grid(shape)
    return torch.complex(
        *(F.interpolate(part, tuple(shape[2:]), mode="bilinear") for part in (positions.real, positions.imag))
    )


def _is_mostly_increasing(coordinates: Tensor) -> bool:
    steps = coordinates.diff(dim=0)[(coordinates[1:] != 0) & (coordinates[:-1] != 0)]
    return bool((steps > _TOLERANCE).sum() > (steps < -_TOLERANCE).sum())


def _contract(equation: str, operands: list[Tensor], k: int) -> Tensor:
    """The mean position of operand k in each element of an einsum."""

    def total(part: Tensor) -> Tensor:
        return torch.einsum(
            equation, [part if j == k else torch.ones([1] * other.dim()) for j, other in enumerate(operands)]
        )

    return torch.complex(total(operands[k].real), total(operands[k].imag)) / total(
        (operands[k] != 0).float()
    ).clamp_min(1)


def _match_layout(positions: Tensor, batch: int) -> dict[str, Any] | None:
    for layout in _LAYOUTS:
        if len(layout) != positions.dim() or positions.shape[layout.index("N")] != batch:
            continue
        cells = _average(positions.narrow(layout.index("N"), 0, 1), [layout.index("C")]).squeeze(
            (layout.index("N"), layout.index("C"))
        )
        if "T" not in layout:
            if _is_grid(cells):
                return {"layout": layout}
            continue
        for side in range(math.isqrt(len(cells)), 1, -1):
            others = len(cells) - side * side
            placed = cells.nonzero()
            for prefix in sorted({others, 0, min(int(placed[0]), others) if len(placed) else 0}):
                if _is_grid(cells[prefix : prefix + side * side].reshape(side, side)):
                    return {"layout": layout} | {
                        key: count for key, count in (("prefix", prefix), ("suffix", others - prefix)) if count
                    }
    return None


def _is_grid(cells: Tensor) -> bool:
    """Whether positions [H W] are upright rows and columns."""
    if min(cells.shape) < 2:
        return False
    return all(
        bool((part.diff(dim=0) > _TOLERANCE).all() and (part.diff(dim=1).abs() < _TOLERANCE).all())
        for part in (cells.imag, cells.real.T)
    )


def _average(positions: Tensor, dims: list[int]) -> Tensor:
    """The mean of the elements that have a position. It keeps the dimensions."""
    compact, shape = _compact(positions), list(positions.shape)
    for dim in dims:
        shape[dim] = 1
    return (compact.sum(dims, keepdim=True) / (compact.real != 0).sum(dims, keepdim=True).clamp_min(1)).expand(shape)


def _compact(t: Tensor) -> Tensor:
    """Reverses expand."""
    return t[tuple(slice(None) if stride else slice(1) for stride in t.stride())]


def _is_expandable(shape: Sequence[int], to: Sequence[int]) -> bool:
    return len(shape) <= len(to) and all(a in (1, b) for a, b in zip(reversed(shape), reversed(to), strict=False))


def _make_grid(shape: Sequence[int]) -> Tensor:
    y, x = ((torch.arange(size, dtype=torch.float32) + 0.5) / size for size in shape[2:])
    return (x + 1j * y[:, None]).expand(shape)


def _make_blank(like: Tensor) -> Tensor:
    return torch.zeros((), dtype=torch.complex64).expand(like.shape)
