"""Expresses ATen operations that mp lacks by those that it has.

A rewrite takes a Call and the operation's arguments, all of them and in the schema's order, and returns the result's
value. Other operations go to decompose.py. Add a rewrite only where that fails, since it changes the rounding of
networks that use the operation.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import torch
from torch.fx import Node

if TYPE_CHECKING:
    from .graph import Graph

_NONE, _MEAN, _SUM = range(3)  # reductions


class UnsupportedCall(Exception):
    """The format lacks a call, which must be decomposed. The message is for the user, if that fails too."""


class Call:
    """A call that is being rewritten."""

    def __init__(self, graph: Graph, node: Node) -> None:
        self.graph, self.node = graph, node

    @property
    def result(self) -> torch.Tensor:
        """The result's shape and dtype."""
        return self.node.meta["val"]

    def put(self, op: str, *args: Any) -> str:
        """Appends a value. Arguments are nodes, values or plain data."""
        return self.graph._put(op, *(self.graph._given(a, self.node) for a in args))

    def tensor(self, a: Any, dtype: torch.dtype) -> str:
        """A number, a size or a node as a tensor of that dtype."""
        return self.graph._tensor(a, dtype, self.node)

    def size(self, size: Any) -> Any:
        return self.graph._size(size, self.node)

    def expand(self, value: Any, like: torch.Tensor) -> str:
        return self.put("expand", value, [self.size(s) for s in like.shape])

    def straight_through(self, value: str, x: Any) -> str:
        """The value, whose gradient goes to x instead."""
        return self.put("with_gradient", self.put("detach", value), x)

    def refuse(self, why: str) -> Exception:
        return self.graph._refuse(self.node, why)


def _meta(node: Node) -> torch.Tensor:
    return node.meta["val"]


# Losses


def _reduce(c: Call, losses: str, reduction: int) -> str:
    return losses if reduction == _NONE else c.put("mean" if reduction == _MEAN else "sum", losses)


def _weigh_classes(c: Call, values: str, weight: Node | None, dims: int) -> str:
    return values if weight is None else c.put("mul.Tensor", values, c.put("reshape", weight, [-1] + [1] * (dims - 2)))


def _label_loss(
    c: Call,
    log_p: Any,
    like: torch.Tensor,
    labels: Node,
    weight: Node | None,
    reduction: int,
    ignore: int,
    smoothing: float = 0.0,
) -> str:
    dim = min(like.dim() - 1, 1)
    ignored = c.put("eq.Scalar", labels, ignore)
    index = c.put("masked_fill.Scalar", c.tensor(labels, torch.int64), ignored, 0)
    losses = c.put("squeeze.dim", c.put("gather", log_p, dim, c.put("unsqueeze", index, dim)), dim)
    if weight is None:
        weights = c.put("cast", c.put("logical_not", ignored), "float")
    else:
        weights = c.put(
            "masked_fill.Scalar",
            c.put("squeeze.dim", c.put("embedding", c.put("unsqueeze", weight, 1), index), -1),
            ignored,
            0,
        )
        losses = c.put("mul.Tensor", losses, weights)
    if smoothing:
        uniform = c.put("mean.dim", _weigh_classes(c, log_p, weight, like.dim()), [dim], False)
        losses = c.put("add.Tensor", c.put("mul.Scalar", losses, 1 - smoothing), uniform, smoothing)
    losses = c.put("masked_fill.Scalar", c.put("neg", losses), ignored, 0)
    if reduction == _MEAN:
        return c.put("div.Tensor", c.put("sum", losses), c.put("sum", weights))
    return _reduce(c, losses, reduction)


def _nll_loss(c: Call, log_p: Node, labels: Node, weight: Node | None, reduction: int, ignore: int) -> str:
    return _label_loss(c, log_p, _meta(log_p), labels, weight, reduction, ignore)


def _cross_entropy(
    c: Call, logits: Node, target: Node, weight: Node | None, reduction: int, ignore: int, smoothing: float
) -> str:
    like = _meta(logits)
    dim = min(like.dim() - 1, 1)
    log_p = c.put("log_softmax.int", logits, dim)
    if not _meta(target).is_floating_point():
        return _label_loss(c, log_p, like, target, weight, reduction, ignore, smoothing)
    soft = (
        c.put("add.Scalar", c.put("mul.Scalar", target, 1 - smoothing), smoothing / int(like.shape[dim]))
        if smoothing
        else target
    )
    terms = _weigh_classes(c, c.put("mul.Tensor", log_p, soft), weight, like.dim())
    return _reduce(c, c.put("neg", c.put("sum.dim_IntList", terms, [dim], False)), reduction)


def _kl_div(c: Call, log_q: Node, target: Node, reduction: int, log_target: bool) -> str:
    if log_target:
        terms = c.put("mul.Tensor", c.put("exp", target), c.put("sub.Tensor", target, log_q))
    else:
        terms = c.put("sub.Tensor", c.put("xlogy.Tensor", target, target), c.put("mul.Tensor", target, log_q))
    return _reduce(c, terms, reduction)


def _distance(op: str) -> Callable[..., str]:
    return lambda c, a, b, reduction: _reduce(c, c.put(op, c.put("sub.Tensor", a, b)), reduction)


def _huber_terms(c: Call, a: Node, b: Node, delta: float) -> str:
    distance = c.put("abs", c.put("sub.Tensor", a, b))
    near = c.put("clamp_max", distance, delta)
    return c.put("mul.Tensor", near, c.put("sub.Tensor", distance, near, 0.5))


def _smooth_l1(c: Call, a: Node, b: Node, reduction: int, beta: float) -> str:
    return (
        _reduce(c, c.put("div.Scalar", _huber_terms(c, a, b, beta), beta), reduction)
        if beta
        else _distance("abs")(c, a, b, reduction)
    )


def _binary_cross_entropy(
    c: Call, logits: Node, target: Node, weight: Node | None, positive_weight: Node | None, reduction: int
) -> str:
    positive = c.put("mul.Tensor", c.put("log_sigmoid", logits), target)
    negative = c.put("mul.Tensor", c.put("log_sigmoid", c.put("neg", logits)), c.put("sub.Scalar", target, 1))
    terms = c.put(
        "sub.Tensor", negative, positive if positive_weight is None else c.put("mul.Tensor", positive, positive_weight)
    )
    return _reduce(c, terms if weight is None else c.put("mul.Tensor", terms, weight), reduction)


def _one_hot(c: Call, labels: Node, classes: Any) -> str:
    if not isinstance(classes, int) or classes < 1:
        raise c.refuse("calls one_hot without a fixed num_classes")
    return c.put(
        "cast", c.put("eq.Tensor", c.put("unsqueeze", labels, -1), c.graph._constant(torch.arange(classes))), "int64"
    )


# Norms


def _broadcast(c: Call, tensors: list[Node]) -> list[Any]:
    shapes = [[str(s) for s in _meta(t).shape] for t in tensors]
    if all(shape == shapes[0] for shape in shapes):
        return [c.graph._where[t] for t in tensors]
    shape = torch.broadcast_shapes(*(_meta(t).shape for t in tensors))
    return [c.put("expand", t, [c.size(s) for s in shape]) for t in tensors]


def _cosine_similarity(c: Call, a: Node, b: Node, dim: int, eps: float) -> str:
    def normalize(x: Any) -> str:
        x = c.graph._constant(x) if isinstance(x, torch.Tensor) else x
        norm = c.put("linalg_vector_norm", x, 2, [dim], True)
        return c.put("div.Tensor", x, c.straight_through(c.put("clamp_min", norm, eps), norm))  # as in ATen

    return c.put("sum.dim_IntList", c.put("mul.Tensor", *map(normalize, _broadcast(c, [a, b]))), [dim], False)


def _pairwise_distance(c: Call, a: Node, b: Node, order: float, eps: float, keepdim: bool) -> str:
    return c.put("linalg_vector_norm", c.put("add.Scalar", c.put("sub.Tensor", a, b), eps), order, [-1], keepdim)


def _renorm(c: Call, x: Node, order: float, dim: int, limit: float) -> str:
    rank = _meta(x).dim()
    norm = c.put("linalg_vector_norm", x, order, [d for d in range(rank) if d != dim % rank], True)
    factor = c.put("mul.Scalar", c.put("reciprocal", c.put("add.Scalar", norm, 1e-7)), limit)  # as in ATen
    return c.put("mul.Tensor", x, c.put("masked_fill.Scalar", factor, c.put("le.Scalar", norm, limit), 1))


def _matrix_norm(c: Call, x: Node, order: Any, dims: list[int], keepdim: bool, _dtype: Any) -> str:
    if order == "fro":
        return c.put("linalg_vector_norm", x, 2, dims, keepdim)
    rank = _meta(x).dim()
    dims = [d % rank for d in dims]
    matrices = c.put("permute", x, [d for d in range(rank) if d not in dims] + dims)
    if order == "nuc" or abs(order) == 2:
        terms = c.put("linalg_svdvals", matrices)
    else:
        terms = c.put("sum.dim_IntList", c.put("abs", matrices), [-1 if math.isinf(order) else -2], False)
    norm = c.put("sum.dim_IntList" if order == "nuc" else "amax" if order > 0 else "amin", terms, [-1], False)
    for d in sorted(dims) if keepdim else []:
        norm = c.put("unsqueeze", norm, d)
    return norm


def _norm(c: Call, x: Node, order: Any, dims: list[int] | None, keepdim: bool, dtype: Any) -> str:
    if order is None or (len(dims) if dims else _meta(x).dim()) == 1:
        return c.put("linalg_vector_norm", x, 2 if order is None else order, dims, keepdim)
    return _matrix_norm(c, x, order, dims or [0, 1], keepdim, dtype)


def _spread(op: str) -> Callable[..., str]:
    """var or std, with the older argument unbiased."""
    return lambda c, x, dims, unbiased, keepdim: c.put(op, x, dims, int(unbiased), keepdim)


def _weight_norm(c: Call, direction: Node, length: Node, dim: int) -> str:
    others = [d for d in range(_meta(direction).dim()) if d != dim]  # -1 stands for the norm of all elements
    return c.put(
        "mul.Tensor", direction, c.put("div.Tensor", length, c.put("linalg_vector_norm", direction, 2, others, True))
    )


# Indexing. It is built from index_select and embedding, whose gradients are summed in a fixed order, unlike that of
# index.


def _is_mask(index: Node) -> bool:
    return _meta(index).dtype in (torch.bool, torch.uint8)


def _flat_index(c: Call, x: Node, indices: list[Node | None]) -> tuple[int, int, str]:
    """Returns the first and last indexed dimensions of x, and the index into them once they are flattened."""
    given = [(d, index) for d, index in enumerate(indices) if index is not None]
    if any(_is_mask(index) for _, index in given):
        raise c.refuse(
            "selects by a mask, so the result's size depends on the data: multiply by the mask, or use torch.where"
        )
    first, last = given[0][0], given[-1][0]
    if len(given) != last - first + 1:
        raise c.refuse("indexes dimensions that are not adjacent: permute them first")
    flat = ""
    for d, index in given:
        size, i = c.tensor(c.size(_meta(x).shape[d]), torch.int64), c.tensor(index, torch.int64)
        i = c.put("where.self", c.put("lt.Scalar", i, 0), c.put("add.Tensor", i, size), i)
        flat = c.put("add.Tensor", c.put("mul.Tensor", flat, size), i) if flat else i
    return first, last, flat


def _index(c: Call, x: Node, indices: list[Node | None]) -> str:
    given = [(d, c.graph._where[index]) for d, index in enumerate(indices) if index is not None]
    first, known = given[0]
    dims, size = _meta(x).dim(), _meta(x).shape[first]
    if len(given) == 1 and isinstance(known, torch.Tensor) and known.dtype == torch.int64 and isinstance(size, int):
        if first == 0 and dims == 2:
            return c.put("embedding", x, c.graph._constant(known % size))
        last, flat = first, c.graph._constant(known.reshape(-1) % size)
    else:
        first, last, flat = _flat_index(c, x, indices)
        flat = c.put("reshape", flat, [-1])
    rows = c.put("index_select", x if first == last else c.put("flatten.using_ints", x, first, last), first, flat)
    shape = c.result.shape[first : c.result.dim() - (dims - 1 - last)]
    if len(shape) == 1:
        return rows
    return c.put("reshape", rows, [c.size(s) for s in c.result.shape])


def _index_put(c: Call, x: Node, indices: list[Node | None], values: Node, accumulate: bool) -> str:
    if accumulate or _meta(values).dim() > 0:
        raise UnsupportedCall("assigns several values by advanced indexing: use torch.where")
    given = [(d, index) for d, index in enumerate(indices) if index is not None]
    first, index = given[0]
    if len(given) == 1 and _is_mask(index):
        last, mask = first + _meta(index).dim() - 1, c.tensor(index, torch.bool)
    else:
        first, last, flat = _flat_index(c, x, indices)
        shape = [c.size(s) for s in _meta(x).shape[first : last + 1]]
        mask = c.put("reshape", c.put("expand", c.tensor(False, torch.bool), shape), [-1])
        mask = c.put("reshape", c.put("scatter.value", mask, 0, c.put("reshape", flat, [-1]), 1), shape)
    for _ in range(last + 1, _meta(x).dim()):
        mask = c.put("unsqueeze", mask, -1)
    return c.put("where.self", mask, c.tensor(values, c.result.dtype), x)


def _embedding(c: Call, table: Node, index: Node, padding: int, scale_by_frequency: bool, _sparse: bool) -> str:
    if scale_by_frequency:
        raise c.refuse("uses scale_grad_by_freq, which mp does not support")
    rows = c.put("embedding", table, index)
    if padding < 0:
        return rows
    return c.put("where.self", c.put("unsqueeze", c.put("eq.Scalar", index, padding), -1), c.put("detach", rows), rows)


# Others


def _where(c: Call, condition: Node, a: Any, b: Any) -> str:
    return c.put("where.self", condition, c.tensor(a, c.result.dtype), c.tensor(b, c.result.dtype))


def _fill(c: Call, x: Node, value: Any = 0, *_: Any) -> str:
    """Also copy_. The overwritten tensor gets a gradient of zero, which only matters to weight decay."""
    return c.expand(c.tensor(value, _meta(x).dtype), _meta(x))


def _binary(op: str, *rest: Any) -> Callable[..., str]:
    """An operation on two tensors or numbers of the result's dtype."""
    return lambda c, a, b: c.put(op, c.tensor(a, c.result.dtype), c.tensor(b, c.result.dtype), *rest)


def _divide(c: Call, a: Node, b: Any, mode: str | None) -> str:
    return _binary("div.Tensor_mode", mode)(c, a, b)


def _is_close(c: Call, a: Node, b: Node, rtol: float, atol: float, equal_nan: bool) -> str:
    distance = c.put("abs", c.put("sub.Tensor", a, b))
    near = c.put("le.Tensor", distance, c.put("add.Scalar", c.put("mul.Scalar", c.put("abs", b), rtol), atol))
    close = c.put("logical_or", c.put("eq.Tensor", a, b), c.put("logical_and", near, c.put("isfinite", distance)))
    return (
        c.put("logical_or", close, c.put("logical_and", c.put("isnan", a), c.put("isnan", b))) if equal_nan else close
    )


def _squeeze(c: Call, x: Node) -> str:
    """Keeps the batch dimension for a batch of one image."""
    return c.put("squeeze.dims", x, [d for d, size in enumerate(_meta(x).shape) if str(size) == "1"])


def _arange(c: Call, _end: Any, *_: Any) -> str:
    numbers = c.put("arange", c.size(c.result.shape[0]))
    return c.graph._cast(numbers, torch.int64, c.result.dtype, c.node)


def _eye(c: Call, *_: Any) -> str:
    rows, columns = (c.put("arange", c.size(size)) for size in c.result.shape)
    return c.graph._cast(c.put("eq.Tensor", c.put("unsqueeze", rows, 1), columns), torch.bool, c.result.dtype, c.node)


def _repeat_interleave(c: Call, x: Node, repeats: int, dim: int | None, *_: Any) -> str:
    source, rank = (c.put("reshape", x, [-1]), 1) if dim is None else (x, _meta(x).dim())
    dim = (dim or 0) % rank
    copies = c.put(
        "expand", c.put("unsqueeze", source, dim + 1), [repeats if d == dim + 1 else -1 for d in range(rank + 1)]
    )
    return c.put("flatten.using_ints", copies, dim, dim + 1)


def _sort(c: Call, x: Node, dim: int, descending: bool) -> str:
    return c.put("sort.stable", x, True, dim, descending)


def _kth_smallest(c: Call, x: Node, k: int, dim: int, keepdim: bool) -> list[str]:
    """The value and its index."""
    ordered = _sort(c, x, dim, False)
    parts = [c.put("item", ordered, i) for i in range(2)]
    return [
        c.put("narrow", part, dim, k - 1, 1) if keepdim else c.put("select.int", part, dim, k - 1) for part in parts
    ]


def _median(c: Call, x: Node, dim: int, keepdim: bool) -> list[str]:
    count = c.size(_meta(x).shape[dim])
    if not isinstance(count, int):
        raise c.refuse("takes a median over the batch, which mp does not support")
    return _kth_smallest(c, x, (count + 1) // 2, dim, keepdim)


def _unfold(c: Call, x: Node, dim: int, size: int, step: int) -> str:
    """One slice for each position in the window. Their ends count from the back, so they hold for other image sizes."""
    return c.put("stack", [c.put("slice.Tensor", x, dim, i, i + 1 - size or None, step) for i in range(size)], -1)


def _shrink(c: Call, x: Node, limit: float, values: Any) -> str:
    return c.put("masked_fill.Scalar", values, c.put("le.Scalar", c.put("abs", x), limit), 0)


def _upsample(op: str) -> Callable[..., str]:
    def rewrite(c: Call, x: Node, _size: Any, *rest: Any) -> str:
        corners = [a for a in rest[:1] if isinstance(a, bool)]
        scales = rest[-1] if isinstance(rest[-1], (list, tuple)) else rest[len(corners) :]
        sizes = zip(scales, _meta(x).shape[2:], c.result.shape[2:], strict=False)
        if corners != [True] and any(scale and not math.isclose(scale * old, new) for scale, old, new in sizes):
            raise UnsupportedCall(
                "interpolates by a scale_factor that gives a fractional size: pass size, or recompute_scale_factor=True"
            )
        return c.put(op, x, [int(s) for s in c.result.shape[2:]], *corners)

    return rewrite


def _antialias(c: Call, x: Node, *_: Any) -> Any:
    """timm resamples position embeddings to their own size when it is traced."""
    if _meta(x).shape[2:] != c.result.shape[2:]:
        raise UnsupportedCall("interpolates with antialias=True, which mp does not support")
    return c.graph._where[x]


REWRITES: dict[str, Callable[..., Any]] = {
    "cross_entropy_loss": _cross_entropy,
    "nll_loss_nd": _nll_loss,
    "nll_loss": _nll_loss,
    "kl_div": _kl_div,
    "mse_loss": _distance("square"),
    "l1_loss": _distance("abs"),
    "huber_loss": lambda c, a, b, reduction, delta: _reduce(c, _huber_terms(c, a, b, delta), reduction),
    "smooth_l1_loss": _smooth_l1,
    "binary_cross_entropy_with_logits": _binary_cross_entropy,
    "pairwise_distance": _pairwise_distance,
    "renorm": _renorm,
    "log2": lambda c, x: c.put("div.Scalar", c.put("log", c.tensor(x, c.result.dtype)), math.log(2)),
    "log10": lambda c, x: c.put("div.Scalar", c.put("log", c.tensor(x, c.result.dtype)), math.log(10)),
    "eye": _eye,
    "eye.m": _eye,
    "repeat_interleave.self_int": _repeat_interleave,
    "one_hot": _one_hot,
    "broadcast_tensors": _broadcast,
    "cosine_similarity": _cosine_similarity,
    "linalg_norm": _norm,
    "linalg_norm.ord_str": _norm,
    "linalg_matrix_norm": _matrix_norm,
    "linalg_matrix_norm.str_ord": _matrix_norm,
    "var.dim": _spread("var.correction"),
    "std.dim": _spread("std.correction"),
    "var": lambda c, x, unbiased: c.put("var.correction", x, None, int(unbiased)),
    "std": lambda c, x, unbiased: c.put("std.correction", x, None, int(unbiased)),
    "index.Tensor": _index,
    "index_put": _index_put,
    "embedding": _embedding,
    "where.Scalar": _where,
    "where.ScalarSelf": _where,
    "where.ScalarOther": _where,
    "masked_fill.Tensor": lambda c, x, mask, value: _where(c, mask, value, x),
    "zero": _fill,
    "fill.Scalar": _fill,
    "fill.Tensor": _fill,
    "copy": _fill,
    "pow.Scalar": _binary("pow.Tensor_Tensor"),
    "fmod.Scalar": _binary("fmod.Tensor"),
    "floor_divide": _binary("div.Tensor_mode", "floor"),
    "floor_divide.Scalar": _binary("div.Tensor_mode", "floor"),
    "floor_divide.Tensor": _binary("div.Tensor_mode", "floor"),
    "div.Tensor_mode": _divide,
    "div.Scalar_mode": _divide,
    "rsub.Tensor": lambda c, a, b, alpha: c.put("sub.Tensor", b, a, alpha),
    "_upsample_bicubic2d_aa.vec": _antialias,
    "_upsample_bilinear2d_aa.vec": _antialias,
    "_weight_norm": _weight_norm,
    "isclose": _is_close,
    "frac": lambda c, x: c.put("sub.Tensor", x, c.put("trunc", x)),
    "__rshift__.Scalar": lambda c, x, bits: _divide(c, x, 1 << bits, "floor"),
    "__lshift__.Scalar": lambda c, x, bits: c.put("mul.Scalar", x, 1 << bits),
    "heaviside": lambda c, x, at_zero: c.put(
        "where.self", c.put("eq.Scalar", x, 0), at_zero, c.put("clamp_min", c.put("sign", x), 0)
    ),
    "hardshrink": lambda c, x, limit: _shrink(c, x, limit, x),
    "softshrink": lambda c, x, limit: _shrink(c, x, limit, c.put("sub.Tensor", x, c.put("sign", x), limit)),
    "kthvalue": _kth_smallest,
    "median.dim": _median,
    "unfold": _unfold,
    "squeeze": _squeeze,
    "arange": _arange,
    "sort": _sort,
    "argsort": lambda c, *args: c.put("item", _sort(c, *args), 1),
    "numpy_T": lambda c, x: c.put("permute", x, list(reversed(range(_meta(x).dim())))),
    "mT": lambda c, x: c.put("transpose.int", x, -2, -1),
    **{
        f"{name}.{overload}": _binary(f"bitwise_{op}.Tensor")
        for op in ("and", "or", "xor")
        for name in (f"bitwise_{op}", f"__{op}__", f"__i{op}__")
        for overload in ("Tensor", "Scalar")
    },
    **{
        op + overload: _upsample(op)
        for op in ("upsample_nearest2d", "upsample_bilinear2d", "upsample_bicubic2d")
        for overload in ("", ".vec")
    },
}
