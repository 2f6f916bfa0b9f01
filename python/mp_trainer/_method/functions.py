"""Common PyTorch functions that mp lacks, written with those that it has.

Tracing a training method calls these instead.

Several of the originals cannot be traced for all shard sizes, and others sum their gradients in no fixed order on a
GPU. Arguments have PyTorch's names. A function returns NotImplemented for a case that it does not cover.
"""

import inspect
import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor


def call_substitute(name: str, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Returns the result of the PyTorch function or tensor method of that name, or NotImplemented."""
    function = _FUNCTIONS.get(name.removeprefix("special_").removesuffix("_"))
    if function is None:
        return NotImplemented
    try:
        inspect.signature(function).bind(*args, **kwargs)
    except TypeError:
        return NotImplemented
    result = function(*args, **kwargs)
    return args[0].copy_(result) if name.endswith("_") and result is not NotImplemented else result


# Cumulative and order statistics


def _scan(x: Tensor, dim: int, combine: Callable[[Tensor, Tensor], Tensor], identity: int) -> Any:
    """Hillis and Steele's prefix scan, in log2(size) steps."""
    size = x.shape[dim]
    if isinstance(size, torch.SymInt):
        return NotImplemented
    x = (x if x.is_floating_point() else x.long()).transpose(dim, -1)
    for shift in (1 << i for i in range((size - 1).bit_length())):
        x = combine(x, F.pad(x[..., :-shift], (shift, 0), value=identity))
    return x.transpose(dim, -1)


def _prod(input: Tensor, dim: int, keepdim: bool = False) -> Any:
    products = _scan(input, dim, torch.mul, 1)
    if products is NotImplemented:
        return NotImplemented
    return products.narrow(dim, -1, 1) if keepdim else products.select(dim, -1)


def _pick(x: Tensor, dim: int, position: Tensor, keepdim: bool) -> Tensor:
    picked = x.index_select(dim, position)
    return picked if keepdim else picked.squeeze(dim)


def _kthvalue(input: Tensor, k: int, dim: int = -1, keepdim: bool = False) -> Any:
    return torch.return_types.kthvalue([_pick(t, dim, torch.full((1,), k) - 1, keepdim) for t in input.sort(dim)])


def _median(input: Tensor, dim: int | None = None, keepdim: bool = False) -> Any:
    if dim is None:
        return _median(input.flatten(), 0).values
    middle = (torch.full((1,), input.shape[dim]) - 1) // 2
    return torch.return_types.median([_pick(t, dim, middle, keepdim) for t in input.sort(dim)])


def _quantile(input: Tensor, q: float | Tensor, dim: int | None = None, keepdim: bool = False) -> Any:
    if isinstance(q, Tensor) and q.dim() or dim is None and keepdim:
        return NotImplemented
    x, dim = (input.flatten(), 0) if dim is None else (input, dim)
    ordered, rank = x.sort(dim).values, (x.new_full((1,), x.shape[dim]) - 1) * q
    below, above = (_pick(ordered, dim, position.long(), keepdim) for position in (rank.floor(), rank.ceil()))
    return torch.lerp(below, above, (rank - rank.floor())[0])


# Matrices


def _offsets(matrix: Tensor) -> Tensor:
    """Each element's column minus its row."""
    return torch.arange(matrix.shape[-1]) - torch.arange(matrix.shape[-2])[:, None]


def _diagonal(input: Tensor) -> Any:
    if input.dim() != 2 or str(input.shape[0]) != str(input.shape[1]):
        return NotImplemented
    return input.gather(1, torch.arange(input.shape[0])[:, None])[:, 0]


def _diag_embed(input: Tensor) -> Tensor:
    return torch.where(torch.eye(input.shape[-1], dtype=torch.bool), input[..., None], 0)


def _rot90(input: Tensor, k: int = 1, dims: Sequence[int] = (0, 1)) -> Tensor:
    for _ in range(k % 4):
        input = input.flip(dims[1]).transpose(*dims)
    return input


def _cdist(x1: Tensor, x2: Tensor, p: float = 2.0, compute_mode: str = "") -> Tensor:
    return torch.linalg.vector_norm(x1.unsqueeze(-2) - x2.unsqueeze(-3), p, -1)


# Scattering, as a sum over a mask


def _scatter_sums(like: Tensor, dim: int, index: Tensor, src: Tensor) -> tuple[Tensor, Tensor]:
    """The sum and the number of the elements of src that each element of like receives."""
    hits = index.transpose(dim, -1)[..., None] == torch.arange(like.shape[dim])
    sums = torch.where(hits, src.transpose(dim, -1)[..., None], 0).sum(-2)
    return sums.transpose(dim, -1), hits.sum(-2).transpose(dim, -1)


def _covers(input: Tensor, dim: int, index: Tensor, src: Any) -> bool:
    """Reports whether index has the shape of src, and except in dim that of input."""
    if not isinstance(src, Tensor) or str(src.shape) != str(index.shape):
        return False
    return str(index.transpose(dim, -1).shape[:-1]) == str(input.transpose(dim, -1).shape[:-1])


def _scatter(input: Tensor, dim: int, index: Tensor, src: Any) -> Any:
    if not _covers(input, dim, index, src):
        return NotImplemented
    sums, counts = _scatter_sums(input, dim, index, src)
    # PyTorch picks any one of several
    return torch.where(counts > 0, (sums / counts.clamp_min(1)).to(input.dtype), input)


def _scatter_add(input: Tensor, dim: int, index: Tensor, src: Tensor) -> Any:
    return input + _scatter_sums(input, dim, index, src)[0] if _covers(input, dim, index, src) else NotImplemented


def _index_add(input: Tensor, dim: int, index: Tensor, source: Tensor) -> Tensor:
    shape = [-1 if d == dim % source.dim() else 1 for d in range(source.dim())]
    return input + _scatter_sums(input, dim, index.reshape(shape), source)[0]


def _take_along_dim(input: Tensor, indices: Tensor, dim: int) -> Tensor:
    return input.gather(
        dim, indices.expand([-1 if d == dim % input.dim() else size for d, size in enumerate(input.shape)])
    )


# Losses. F passes them all arguments, including deprecated ones.


def _reduce(losses: Tensor, reduction: str, size_average: bool | None, reduce: bool | None) -> Any:
    if size_average is not None or reduce is not None:
        return NotImplemented
    return {"none": losses, "sum": losses.sum(), "mean": losses.mean()}[reduction]


def _binary_cross_entropy(input: Tensor, target: Tensor, weight: Tensor | None, **reduction: Any) -> Any:
    log_p, log_q = (torch.where(p > 0, p.masked_fill(p <= 0, 1).log(), -100) for p in (input, 1 - input))  # as in ATen
    losses = -(target * log_p + (1 - target) * log_q)
    return _reduce(losses if weight is None else losses * weight, **reduction)


def _margin_ranking_loss(input1: Tensor, input2: Tensor, target: Tensor, margin: float, **reduction: Any) -> Any:
    return _reduce((margin - target * (input1 - input2)).clamp_min(0), **reduction)


def _triplet_margin_loss(
    anchor: Tensor,
    positive: Tensor,
    negative: Tensor,
    margin: float,
    p: float,
    eps: float,
    swap: bool,
    **reduction: Any,
) -> Any:
    near, far = (F.pairwise_distance(anchor, other, p, eps) for other in (positive, negative))
    if swap:
        far = torch.minimum(far, F.pairwise_distance(positive, negative, p, eps))
    return _reduce((margin + near - far).clamp_min(0), **reduction)


# Others


def _arange(start: Any, end: Any, *, dtype: torch.dtype | None = None, device: Any = None) -> Any:
    return (
        torch.arange(end - start, dtype=dtype, device=device) + start
        if isinstance(end, torch.SymInt)
        else NotImplemented
    )


def _renorm(input: Tensor, p: float, dim: int, maxnorm: Any) -> Any:
    """For a tensor such as s.eps as the limit."""
    if not isinstance(maxnorm, Tensor):
        return NotImplemented
    norms = torch.linalg.vector_norm(input, p, [d for d in range(input.dim()) if d != dim % input.dim()], keepdim=True)
    return input * torch.where(norms > maxnorm, maxnorm / (norms + 1e-7), 1)


def _logit(input: Tensor, eps: float | None = None) -> Tensor:
    p = input if eps is None else input.clamp(eps, 1 - eps)
    return p.log() - (-p).log1p()


def _acos(input: Tensor) -> Tensor:
    return 2 * ((1 - input) / (1 + input)).sqrt().atan()


_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "cumsum": lambda input, dim: _scan(input, dim, torch.add, 0),
    "cumprod": lambda input, dim: _scan(input, dim, torch.mul, 1),
    "prod": _prod,
    "kthvalue": _kthvalue,
    "median": _median,
    "quantile": _quantile,
    "diagonal": _diagonal,
    "diag": lambda input: _diag_embed(input) if input.dim() == 1 else _diagonal(input),
    "diag_embed": _diag_embed,
    "fill_diagonal": lambda input, fill_value: (
        input.masked_fill(_offsets(input) == 0, fill_value) if input.dim() == 2 else NotImplemented
    ),
    "trace": lambda input: input.masked_fill(_offsets(input) != 0, 0).sum(),
    "tril": lambda input, diagonal=0: input.masked_fill(_offsets(input) > diagonal, 0),
    "triu": lambda input, diagonal=0: input.masked_fill(_offsets(input) < diagonal, 0),
    "outer": lambda input, vec2: input[:, None] * vec2,
    "dot": lambda input, tensor: (input * tensor).sum(),
    "mv": lambda input, vec: (input * vec).sum(1),
    "rot90": _rot90,
    "cdist": _cdist,
    "dist": lambda input, other, p=2: torch.linalg.vector_norm(input - other, p),
    "scatter": _scatter,
    "scatter_add": _scatter_add,
    "index_add": _index_add,
    "take_along_dim": _take_along_dim,
    "binary_cross_entropy": _binary_cross_entropy,
    "margin_ranking_loss": _margin_ranking_loss,
    "triplet_margin_loss": _triplet_margin_loss,
    "arange": _arange,
    "full_like": lambda input, fill_value: (
        torch.zeros_like(input) + fill_value.to(input.dtype) if isinstance(fill_value, Tensor) else NotImplemented
    ),
    "count_nonzero": lambda input, dim=None: (input != 0).sum(dim),
    "isin": lambda elements, test_elements: (elements[..., None] == test_elements.flatten()).any(-1),
    "add": lambda input, other, *, alpha: input + alpha * other if isinstance(alpha, Tensor) else NotImplemented,
    "sub": lambda input, other, *, alpha: input - alpha * other if isinstance(alpha, Tensor) else NotImplemented,
    "renorm": _renorm,
    "addcmul": lambda input, tensor1, tensor2, value=1: input + value * tensor1 * tensor2,
    "addcdiv": lambda input, tensor1, tensor2, value=1: input + value * tensor1 / tensor2,
    "logaddexp": lambda input, other: torch.stack(torch.broadcast_tensors(input, other), -1).logsumexp(-1),
    "logit": _logit,
    "entr": lambda input: -torch.xlogy(input, input),
    "ndtr": lambda input: (1 + (input / math.sqrt(2)).erf()) / 2,
    "ndtri": lambda input: math.sqrt(2) * (2 * input - 1).erfinv(),
    "acos": _acos,
    "asin": lambda input: 2 * (input / (1 + (1 - input.square()).sqrt())).atan(),
    "tan": lambda input: input.sin() / input.cos(),
    "cosh": lambda input: (input.exp() + (-input).exp()) / 2,
    "sinh": lambda input: (input.expm1() - (-input).expm1()) / 2,
}
