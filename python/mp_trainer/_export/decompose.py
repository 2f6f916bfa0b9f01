"""Replaces a call that the format lacks by the simpler calls of its decomposition, from PyTorch's own tables.

Only such calls are decomposed, and one level at a time. ExportedProgram.run_decompositions would trace the whole
network again, and also rewrite the operations that mp has kernels for.
"""

import functools
import operator
import warnings
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import torch
from torch._decomp import decomposition_table
from torch.fx import Node, map_arg
from torch.fx.node import map_aggregate
from torch.utils._python_dispatch import TorchDispatchMode

from .primitives import PRIMITIVES


def decompose(node: Node) -> Iterator[tuple[list[Node], Any]]:
    """Yields each decomposition of a call: the nodes, which it has inserted before the call, and those of them that are
    the result.

    The result of an in-place call is its new value, which the caller must write.
    """
    op, enclosing = _find_functional(node.target), node.meta.get("decomposed", ())
    if op is None or op in enclosing:  # PyTorch defines tan by prims.tan, and that by tan
        return
    for function in _list_decompositions(op):
        recorder = _Recorder(node, (*enclosing, op))
        try:
            result = recorder.run(function)
        except Exception:  # noqa: BLE001 - it does not cover these arguments; the caller refuses the call if none does
            for part in reversed(recorder.nodes):
                node.graph.erase_node(part)
        else:
            yield recorder.nodes, result


def _find_functional(op: Any) -> Any:
    """The variant of an operation that changes no argument, or None."""
    if op._schema.is_mutable:
        op = getattr(getattr(torch.ops.aten, op._opname.removesuffix("_"), None), op._overloadname, None)
    return None if op is None or op._schema.is_mutable else op


def _list_decompositions(op: Any) -> list[Callable[..., Any]]:
    if op.namespace == "prims":
        return [op.impl_aten]
    own = PRIMITIVES.get(f"{op._opname}.{op._overloadname}") or PRIMITIVES.get(op._opname)
    # op.decompose is what eager mode runs for a composite operation, so it comes before the compiler's table.
    return [f for f in (own and functools.partial(own, op), op.decompose, decomposition_table.get(op)) if f]


class _Recorder(TorchDispatchMode):
    """Runs a function on the fake tensors of a call, and adds a node for each operation in it."""

    def __init__(self, call: Node, enclosing: tuple[Any, ...]) -> None:
        super().__init__()
        self.nodes: list[Node] = []
        self._call = call
        self._meta = {key: call.meta[key] for key in ("stack_trace", "nn_module_stack") if key in call.meta} | {
            "decomposed": enclosing
        }
        self._sources: dict[int, Node] = {}  # by the id of a fake tensor

    def run(self, function: Callable[..., Any]) -> Any:
        traced = self._call.meta["val"]
        fake_mode = (traced[0] if isinstance(traced, (list, tuple)) else traced).fake_mode
        # A kernel that reads the batch size would fix it for the rest of the graph. If it uses that number, the check
        # at another size fails.
        with fake_mode, fake_mode.shape_env.suppress_guards(), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            args, kwargs = map_arg((self._call.args, self._call.kwargs), self._stand_in)
            # In inference mode, composite operations such as linear reach this mode whole. Recurrent layers would
            # choose oneDNN's kernel.
            with torch.inference_mode(), torch.backends.mkldnn.flags(enabled=False), self:
                result = function(*args, **kwargs)
        if result is NotImplemented:
            raise NotImplementedError
        # A last use of each result, so that it receives what was written to its views.
        return map_aggregate(result, lambda t: self._add(torch.ops.aten.alias.default, t, (self._find_node(t),)))

    def _stand_in(self, node: Node) -> Any:
        """A tensor of its own for each argument: nodes may share one, as a tensor and its detached view do."""
        value = node.meta["val"]
        if isinstance(value, torch.Tensor):
            value = value.detach()
            self._sources[id(value)] = node
        return value

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        out = func(*args, **(kwargs or {}))
        if isinstance(out, (torch.Tensor, list, tuple)):
            node = self._add(func, out, *map_aggregate((tuple(args), kwargs or {}), self._find_node))
            for i, item in enumerate(() if isinstance(out, torch.Tensor) else out):
                self._add(operator.getitem, item, (node, i))
        return out

    def _find_node(self, a: Any) -> Any:
        if isinstance(a, torch.SymInt):
            return self._add(int, a) if a.node.expr.free_symbols else int(a)
        if not isinstance(a, torch.Tensor):
            return a
        if id(a) in self._sources:
            return self._sources[id(a)]
        if hasattr(a, "fake_mode"):
            raise NotImplementedError("a tensor that no recorded operation returned")
        return self._add(torch.tensor, a)

    def _add(self, target: Any, value: Any, args: Any = (), kwargs: Any = None) -> Node:
        with self._call.graph.inserting_before(self._call):
            node = self._call.graph.call_function(target, args, kwargs)
        node.meta = self._meta | {"val": value}
        self.nodes.append(node)
        self._sources[id(value)] = node
        return node
