"""Turns PyTorch's random operations into the format's `random` and `drop_path`, which mp draws from each
sample's key.
"""

from collections.abc import Hashable
from typing import Any, NamedTuple

import torch
from torch.fx import GraphModule, Node

from .rewrites import Call

_LAWS = {
    name: law
    for law, names in {
        "uniform": "rand rand_like uniform exponential",
        "normal": "randn randn_like normal",
        "bernoulli": "bernoulli",
        "integer": "randint randint_like",
    }.items()
    for name in names.split()
}
_DROPOUTS = ("dropout", "feature_dropout")


def draw_sites(module: GraphModule) -> dict[Hashable, Node]:
    """The calls that draw random numbers, by their place in the source."""
    nodes = (node for part in module.modules() if isinstance(part, GraphModule) for node in part.graph.nodes)
    return {_site(node): node for node in nodes if _is_draw(node)}


def _site(node: Node) -> Hashable:
    return node.stack_trace, node.target, tuple(path for path, _ in node.meta.get("nn_module_stack", {}).values())


def _is_draw(node: Node) -> bool:
    name = getattr(node.target, "_opname", "").removesuffix("_")
    return name in _LAWS or name in _DROPOUTS and bool(node.args[1] and node.args[2])


class _Mask(NamedTuple):
    """A stage of drop path's mask, which has one number per sample: uniform, shifted by keep, binary, or scaled by 1 /
    keep.
    """

    stage: str
    keep: float = 0.0


class Draws:
    """Rewrites the random operations of one trace. Those at the sites in_evaluation also draw in evaluation mode."""

    def __init__(self, in_evaluation: set[Hashable]) -> None:
        self._in_evaluation = in_evaluation
        self._masks: dict[Node, _Mask] = {}

    def rewrite(self, c: Call, name: str, args: list[Any]) -> str | None:
        """Returns the value of a call that draws random numbers or applies drop path, and None for any other."""
        always = _site(c.node) in self._in_evaluation
        if name in _DROPOUTS and (always or _is_draw(c.node) and not _is_batch_first(c.result)):
            return _dropout(c, name, args[0], args[1], always)
        if name not in _LAWS:
            return self._follow_mask(c, name, args)
        given = dict(zip((a.name for a in c.node.target._schema.arguments), args, strict=True))
        is_one_per_sample = _is_batch_first(c.result) and all(str(s) == "1" for s in c.result.shape[1:])
        if is_one_per_sample and not always and name in ("rand", "rand_like"):
            self._masks[c.node] = _Mask("uniform")
        elif is_one_per_sample and not always and isinstance(given.get("p"), float) and given["p"] > 0:
            self._masks[c.node] = _Mask("binary", given["p"])
        return _draw(c, name, given, always)

    def _follow_mask(self, c: Call, name: str, args: list[Any]) -> str | None:
        masks = [a for a in args if isinstance(a, Node) and a in self._masks]
        if len(masks) != 1:
            return None
        mask, other = self._masks[masks[0]], next((a for a in args if a is not masks[0]), None)
        if mask.stage == "uniform" and name == "add" and isinstance(other, float) and 0 < other <= 1 and args[2] == 1:
            self._masks[c.node] = _Mask("shifted", other)
        elif mask.stage == "shifted" and name == "floor":
            self._masks[c.node] = _Mask("binary", mask.keep)
        elif mask.stage == "binary" and name == "div" and args[1:] == [mask.keep]:
            self._masks[c.node] = _Mask("scaled", mask.keep)
        elif mask.stage in ("binary", "scaled") and name == "mul" and _has_rows_of(other, masks[0]):
            dropped = c.put("drop_path", other, 1 - mask.keep)
            return dropped if mask.stage == "scaled" else c.put("mul.Scalar", dropped, mask.keep)
        return None


def _is_batch_first(t: torch.Tensor) -> bool:
    return t.dim() > 0 and isinstance(t.shape[0], torch.SymInt)


def _has_rows_of(x: Any, mask: Node) -> bool:
    value, rows = x.meta.get("val") if isinstance(x, Node) else None, mask.meta["val"]
    return (
        isinstance(value, torch.Tensor)
        and value.is_floating_point()
        and value.dim() == rows.dim()
        and str(value.shape[0]) == str(rows.shape[0])
    )


def _draw(c: Call, name: str, given: dict[str, Any], always: bool) -> str:
    if given.get("generator") is not None:
        raise c.refuse("draws from a generator of its own: use the default one, which mp replaces by each sample's key")
    law, like = _LAWS[name], given.get("self")

    def filled(value: Any) -> str:
        number = c.tensor(value, torch.float32)
        return c.expand(number, c.result) if like is None else c.put("expand_as", number, like)

    if law == "bernoulli":
        p = filled(given["p"]) if "p" in given else like
        return c.graph._cast(c.put("random", p, law, always), torch.float32, c.result.dtype, c.node)
    if law == "integer":
        low, high = given.get("low", 0), given["high"]
        if not isinstance(high, int) or not isinstance(low, int):
            raise c.refuse("draws integers up to a computed bound: give a Python number")
        return c.graph._cast(
            c.put("random", like or filled(0.0), law, always, low, high), torch.int64, c.result.dtype, c.node
        )
    numbers = c.put("random", like or filled(0.0), law, always)
    if name == "exponential":
        return c.put("div.Scalar", c.put("log1p", c.put("neg", numbers)), -given["lambd"])
    shift, scale = (
        (given["from"], given["to"] - given["from"])
        if name == "uniform"
        else (given.get("mean", 0), given.get("std", 1))
    )
    for op, term, neutral in ("mul", scale, 1), ("add", shift, 0):
        if isinstance(term, Node):  # torch.normal sends no gradient to mean and std
            numbers = c.put(op + ".Tensor", numbers, c.put("detach", term))
        elif term != neutral:
            numbers = c.put(op + ".Scalar", numbers, term)
    return numbers


def _dropout(c: Call, name: str, x: Node, p: float, always: bool) -> str:
    """Dropout that mp's own cannot do: Monte Carlo dropout, which is always on, or that of a tensor such as a position
    bias, whose rows are no samples.
    """
    keep = c.tensor(1.0 - p, torch.float32)
    if name == "dropout":
        keep = c.put("expand_as", keep, x)
    else:
        keep = c.put("expand", keep, [c.size(s) for s in c.result.shape[:2]] + [1] * (c.result.dim() - 2))
    return c.put("mul.Tensor", x, c.put("div.Scalar", c.put("random", keep, "bernoulli", always), 1.0 - p or 1.0))
