"""Finds a graph's classifier head: the layers whose rows can be removed, added and reordered to do the same to the
logits.
"""

from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor

from ..dataflow import find_dependents, find_result, references
from ..exported import Exported

_CLASS_AXES = {"linear": -1, "conv2d": 1, "conv1d": 1}

# Operations that may follow a head. With an activation or a norm after it, a layer is a hidden one.
_AVERAGING = frozenset(
    """
    reshape flatten squeeze unsqueeze permute transpose stack dropout feature_dropout mean sum adaptive_avg_pool2d
    adaptive_avg_pool1d avg_pool2d add sub mul div log_softmax relu
    """.split()  # noqa: SIM905
)
_SELECTING = frozenset("select slice item max amax max_pool2d adaptive_max_pool2d logsumexp".split())  # noqa: SIM905


def find_heads(graph: Exported, values: Sequence[Any], images: Tensor, from_images: set[int]) -> dict[str, Any]:
    """The keys heads and linear_head of a structure.

    values are the graph's for the images, on which those in from_images depend.

    It removes the number of classes from the graph's final reshapes.
    """
    nodes = graph.described["values"]
    layers, tail = _walk_back(graph, from_images)
    operations = {nodes[i][0].split(".")[0] for i in tail if not _is_squeeze(nodes[i], values)}
    if not layers or not _are_heads(graph, layers, operations):
        return {}
    logits = values[find_result(graph.described)]
    for i in tail:
        if (
            nodes[i][0] == "reshape"
            and values[i].shape == logits.shape
            and len(values[references(nodes[i][1])[0]]) == len(logits)
        ):
            nodes[i] = ["flatten.using_ints", nodes[i][1], 1]

    def gives(want: Tensor, replace: Callable[[Tensor], Tensor]) -> bool:
        """Whether the logits are want if the layers' outputs [... classes] are replaced."""
        changed = list(values)
        for i in layers:
            axis = _CLASS_AXES[nodes[i][0]]
            changed[i] = replace(values[i].movedim(axis, -1)).movedim(-1, axis)
        try:
            for i in tail:
                changed[i] = graph.compute_value(i, changed, images)
        except (RuntimeError, IndexError):
            return False
        got, want = changed[find_result(graph.described)], want.log_softmax(1) if "log_softmax" in operations else want
        return got.shape == want.shape and torch.allclose(
            got, want, rtol=0, atol=1e-4 * float(want.nan_to_num().abs().max()), equal_nan=True
        )

    classes = logits.shape[1]
    if any(values[i].shape[_CLASS_AXES[nodes[i][0]]] != classes for i in layers):  # as in a flattened feature map
        return {}
    order, ramp = [*reversed(range(classes)), 0], torch.linspace(1, 2, classes)
    if not gives(logits[:, order], lambda y: y[..., order]):
        return {}
    shapes = {tuple(_get_stored(nodes, nodes[i][2])[2]) for i in layers}
    is_linear = operations <= _AVERAGING and len(shapes) == 1 and gives(ramp.expand_as(logits), ramp.expand_as)
    heads = []
    for i in layers:
        op, features, *tensors = nodes[i][:4]
        head = {key: _get_stored(nodes, t)[1] for key, t in zip(("weight", "bias"), tensors, strict=False) if t}
        x = values[references(features)[0]]
        has_features = len(x) == len(logits) and (x.dim() == 2 or not operations & {"select", "slice"})
        if has_features and (is_linear or i == layers[0]):
            head |= {"features": features, "axis": _CLASS_AXES[op] % x.dim()}
        heads.append(head)
    return {"heads": heads, "linear_head": is_linear and all("features" in head for head in heads)}


def _is_squeeze(node: list[Any], values: Sequence[Any]) -> bool:
    """Whether a call selects the only element of a dimension, as BiT's logits[..., 0, 0] does."""
    return node[0] == "select.int" and values[references(node[1])[0]].shape[node[2]] == 1


def _walk_back(graph: Exported, from_images: set[int]) -> tuple[list[int], list[int]]:
    """The last layer on each path to the result, and the values after those layers.

    Both are empty if a path ends otherwise.
    """
    layers, tail, pending = set(), set(), [find_result(graph.described)]
    while pending:
        i = pending.pop()
        op, *args = graph.described["values"][i]
        if op in _CLASS_AXES:
            layers.add(i)
        elif op.split(".")[0] not in _AVERAGING | _SELECTING:
            return [], []
        elif i not in tail:
            tail.add(i)
            pending += [j for j in references(args) if j in from_images]
    return sorted(layers), sorted(tail)


def _are_heads(graph: Exported, layers: list[int], operations: set[str]) -> bool:
    """Whether each layer has its own row per class, and none feeds another. operations follow the layers."""
    nodes = graph.described["values"]
    after = find_dependents(nodes, layers)
    read_elsewhere = {j for i, node in enumerate(nodes) if i not in layers for j in references(node)}
    for i in layers:
        _, features, *args = nodes[i]
        tensors = references(args[:2])
        if (
            any(nodes[j][0] not in ("parameter", "buffer") or j in read_elsewhere for j in tensors)
            or references(features)[0] in after
        ):
            return False
        rows, _, *kernel = nodes[tensors[0]][2] if len(nodes[tensors[0]][2]) > 1 else (0, 0)
        has_groups = len(args) > 5 and args[5] != 1
        # SqueezeNet and Network in Network pool the ReLU of a 1x1 convolution.
        is_hidden = "relu" in operations and "log_softmax" not in operations and kernel != [1, 1]
        if rows != graph.described["classes"] or has_groups or is_hidden:
            return False
    return True


def _get_stored(nodes: list[list[Any]], reference: str) -> list[Any]:
    return nodes[int(reference[1:])]
