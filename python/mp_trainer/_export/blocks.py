"""Inlines the subgraphs that torch.export makes of torch.no_grad() and torch.autocast() blocks."""

from typing import Any

import torch
from torch.fx import GraphModule, Node


def inline_blocks(module: GraphModule, weights: set[str]) -> None:
    """Replaces each block by its nodes. What enters or leaves a no_grad block is detached.

    weights names the placeholders of parameters and buffers. They enter as they are, because mp recognises its layers
    by them.
    """
    while block := next((n for n in module.graph.nodes if _is_inlinable(n)), None):
        _inline(module, block, weights)


def shares_memory(a: Node, b: Node) -> bool:
    """Reports whether two traced tensors have the same storage."""
    return bool(a.meta["val"].untyped_storage()._cdata == b.meta["val"].untyped_storage()._cdata)


def is_in_place(node: Node) -> bool:
    """Reports whether a call overwrites its first argument."""
    formal = node.target._schema.arguments if isinstance(node.target, torch._ops.OpOverload) else []
    return bool(formal) and formal[0].alias_info is not None and formal[0].alias_info.is_write


def _is_inlinable(node: Node) -> bool:
    name = getattr(node.target, "__name__", "")
    if name == "wrap_with_autocast":  # an enabled block has changed the trace's dtypes without recording a cast
        device, _, enabled = node.args[:3]
        return not (enabled and device == "cpu")
    return name == "wrap_with_set_grad_enabled"


def _inline(module: GraphModule, block: Node, weights: set[str]) -> None:
    graph = module.graph
    at = next(i for i, a in enumerate(block.args) if isinstance(a, Node))
    attribute, inputs = block.args[at], block.args[at + 1 :]
    no_grad = block.args[0] is False
    inner = module.get_submodule(attribute.target).graph
    copies: dict[Node, Any] = {}
    outer = dict(zip((n for n in inner.nodes if n.op == "placeholder"), inputs, strict=True))
    with graph.inserting_before(block):
        for node in inner.nodes:
            if node.op == "output":
                results = node.args[0]
            elif node.op != "placeholder":
                copies[node] = graph.node_copy(node, copies.__getitem__)
                if node.op == "get_attr":
                    copies[node].target = f"{attribute.target}.{node.target}"
            elif no_grad and _is_float(outer[node]) and outer[node].name not in weights:
                copies[node] = graph.call_function(torch.ops.aten.detach.default, (outer[node],))
                copies[node].meta = dict(outer[node].meta)
                copies[node].meta.pop("nn_module_stack", None)
            else:
                copies[node] = outer[node]
    for item in list(block.users):  # keeps its name, by which the signature knows an output
        result = results[item.args[1]]
        same = _unchanged_object(result)
        if not isinstance(result.meta.get("val"), torch.Tensor):
            item.replace_all_uses_with(copies[result])
            graph.erase_node(item)
        elif same in outer:  # the caller's tensor, which keeps its gradient
            item.target, item.args = torch.ops.aten.alias.default, (outer[same],)
        else:
            item.target = (
                torch.ops.aten.detach.default if no_grad and _is_float(result) else torch.ops.aten.alias.default
            )
            item.args = (copies[result],)
    graph.erase_node(block)
    if not attribute.users:
        graph.erase_node(attribute)


def _unchanged_object(node: Node) -> Node:
    """Follows calls that return their first argument, after which the trace refers to that tensor by the call."""
    while is_in_place(node) or str(node.target).startswith("aten.to.") and shares_memory(node, node.args[0]):
        node = node.args[0]
    return node


def _is_float(node: Any) -> bool:
    value = node.meta.get("val") if isinstance(node, Node) else None
    return isinstance(value, torch.Tensor) and value.is_floating_point()
