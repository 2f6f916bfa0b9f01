"""Finds what is valid in the trace of a training method, but probably not intended."""

import inspect
import reprlib
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch.fx import Node

from .mistakes import own_line, tensors_in
from .trace import Kind, engine_call

_NETWORKS = ("mp.net", "mp.teacher", "mp.ema")


def list_likely_mistakes(nodes: Sequence[Node], kind: Kind) -> list[str]:
    """Returns a warning for each line with a loss that would optimize something else than it appears to."""
    loss, results = {nodes[-1].args[0][0]}, set(nodes[-1].args[0])
    warnings = []
    used_lines = set()  # A loop that keeps its best iterate does not use its last gradient.
    for node in nodes:
        op, inputs = _op(node), [_source_op(a) for a in node.all_input_nodes]
        if op == "mp.grad" and kind != "attack" and not engine_call(node)[-1] and _reaches(node, loss, _keeps_gradient):
            advice = (
                "the loss uses this gradient, which is a constant: "
                "pass differentiable=True to train on it, or detach it"
            )
        elif op in ("mp.grad", "mp.ascend") and own_line(node) not in used_lines:
            if _reaches(node, results, lambda _: True):
                used_lines.add(own_line(node))
                continue
            advice = "the result of this attack or gradient is never used, so it has no effect"
        elif op in ("log_softmax", "cross_entropy_loss") and inputs[:1] == ["softmax"]:
            advice = "probabilities are used as logits: kl takes logits for both arguments, and ce for its first"
        elif op == "mul" and "log_softmax" in inputs and set(inputs) & set(_NETWORKS):
            advice = "logits are used as probabilities: apply softmax to the target of ce, or use kl"
        else:
            continue
        warnings.append(own_line(node) + advice)
    calls = [node for node in nodes if _op(node) == "mp.net"]
    if kind == "training" and not any("train" in engine_call(node) for node in calls):
        warnings.append(
            own_line(calls[-1])
            + 'no call of s.net has the mode "train", so batch norm\'s running statistics are never updated'
        )
    return list(dict.fromkeys(warnings))


def find_shard_wide_lines(nodes: Sequence[Node], through_gradients: bool) -> list[str]:
    """Returns the lines that combine the samples of a shard, for the loss or the state.

    Those that only define the loss of an s.grad need through_gradients.
    """
    results = {nodes[-1].args[0][0], *(n for n in nodes if _op(n) in ("mp.store", "mp.mean_by_class"))}
    return [
        own_line(n)
        for n in nodes
        if _is_shard_wide(n) and _reaches(n, results, lambda user: through_gradients or _op(user) != "mp.grad")
    ]


def read_variables(function: Callable[..., Any]) -> dict[str, str]:
    """Returns the values of the numbers and containers that a method could keep between calls: globals, closure
    variables and attributes.
    """
    function = getattr(function, "func", function)  # of a functools.partial
    variables = dict(getattr(getattr(function, "__self__", function), "__dict__", {}))
    if inspect.isfunction(function) or inspect.ismethod(function):
        outer = inspect.getclosurevars(function)
        variables |= {**outer.globals, **outer.nonlocals}
    return {
        name: reprlib.repr(value) for name, value in variables.items() if isinstance(value, (int, float, list, dict))
    }


def _op(node: Node) -> str:
    """The name of a node's operation, without the overload."""
    return f"mp.{call[0]}" if (call := engine_call(node)) else str(getattr(node.target, "_opname", ""))


def _source_op(node: Node) -> str:
    while _op(node) in ("detach", "alias", "clone"):
        node = node.args[0]
    return _op(node)


def _keeps_gradient(node: Node) -> bool:
    """Reports whether the update could have been meant to differentiate through a node.

    An attack's steps end in a network call.
    """
    is_float = any(t.is_floating_point() for t in tensors_in(node.meta.get("val")))
    is_constant = _op(node) in ("detach", "sign", "sgn") or _op(node).endswith("_like")
    return is_float and not is_constant and not engine_call(node)


def _has_samples(node: Node) -> bool:
    return any(isinstance(size, torch.SymInt) for t in tensors_in(node.meta.get("val")) for size in t.shape)


def _is_shard_wide(node: Node) -> bool:
    if engine_call(node):
        return _op(node) == "mp.ascend"
    # pairs of samples
    if any(sum(isinstance(size, torch.SymInt) for size in t.shape) > 1 for t in tensors_in(node.meta.get("val"))):
        return True
    is_tensor = next(tensors_in(node.meta.get("val")), None) is not None and not _op(node).startswith("new_")
    return (
        node.op == "call_function"
        and is_tensor
        and not _has_samples(node)
        and any(map(_has_samples, node.all_input_nodes[:2]))
    )


def _reaches(source: Node, targets: set[Node], passes: Callable[[Node], bool]) -> bool:
    seen, stack = {source}, [source]
    while stack:
        for user in stack.pop().users:
            if user not in seen and passes(user):
                seen.add(user)
                stack.append(user)
    return bool(targets & seen)
