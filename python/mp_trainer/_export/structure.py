"""Derives the key structure of a graph, so that mp need not guess from names and shapes.

model/GRAPH.md describes it.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch import Tensor, nn

from ..dataflow import find_dependents, find_result, references
from ..exported import Exported
from .check import FixedNoise
from .heads import find_heads
from .positions import find_layouts

Structure = dict[str, Any]


def find_statistics(nodes: Sequence[Sequence[Any]]) -> set[str]:
    """The names of the running statistics."""
    return {
        nodes[j][1]
        for node in nodes
        if node[0] in ("batch_norm", "instance_norm")
        for j in references(list(node[4:6]))
        if nodes[j][0] == "buffer"
    }


def describe_counters(net: nn.Module, statistics: set[str]) -> dict[str, Any]:
    """The num_batches_tracked of the batch norms that the graph runs."""
    norms = {
        name: m
        for name, m in net.named_modules()
        if isinstance(m, nn.modules.batchnorm._BatchNorm) and f"{name}.running_var" in statistics
    }
    return {
        f"{name}.num_batches_tracked": {"statistic": f"{name}.running_var", "start": int(m.num_batches_tracked)}
        for name, m in norms.items()
        if m.num_batches_tracked is not None
    }


def describe_data_flow(graph: Exported, images: Tensor, modules: Mapping[str, str]) -> Structure:
    """The head and the feature maps, from one pass of the images. modules has the value that each module returns."""
    nodes = graph.described["values"]
    from_images = find_dependents(nodes)
    names: dict[int, list[str]] = {}
    for name in sorted(modules, key=lambda name: name.count(".")):
        names.setdefault(int(modules[name][1:]), []).append(name)
    images = images.clone().requires_grad_()
    values: list[Any] = []
    graph.eval()
    with FixedNoise():
        for i in range(len(nodes)):
            values.append(graph.compute_value(i, values, images))
    with torch.no_grad():
        layouts = find_layouts(graph, values, images, set(names))
        structure = find_heads(graph, values, images, from_images)
    of_images, *gradients = _differentiate(
        values[find_result(graph.described)], [images, *(values[i] for i in layouts)]
    )
    maps = {
        i: layouts[i] for i, gradient in zip(layouts, gradients, strict=True) if _affects_logits(layouts[i], gradient)
    }
    if maps:
        structure["maps"] = [{"names": names[i], "value": f"%{i}", **layout} for i, layout in maps.items()]
        structure["default_map"] = names[_choose_default_map(nodes, maps, from_images)][0]
    return structure | {"detached": of_images is None}


def _differentiate(logits: Tensor, values: list[Tensor]) -> list[Tensor | None]:
    """The gradient of a mixture of the logits for each value, or None if it gets none."""
    mixture = torch.arange(1, logits.numel() + 1).view(logits.shape).sin()
    try:
        gradients = iter(
            torch.autograd.grad(logits, [v for v in values if v.requires_grad], mixture, allow_unused=True)
        )
    except RuntimeError:  # everything is detached, or an operation has no derivative
        return [None] * len(values)
    return [next(gradients) if v.requires_grad else None for v in values]


def _affects_logits(layout: Mapping[str, Any], gradient: Tensor | None) -> bool:
    """False also after the last attention of a network that classifies its class token: the patches there have no
    gradient.
    """
    if gradient is None:
        return False
    if not _has_other_tokens(layout) or not gradient.any():
        return True
    tokens = gradient.movedim(layout["layout"].index("T"), 0)
    return bool(tokens[layout.get("prefix", 0) : len(tokens) - layout.get("suffix", 0)].any())


def _has_other_tokens(layout: Mapping[str, Any]) -> bool:
    return "prefix" in layout or "suffix" in layout


def _choose_default_map(nodes: list[list[Any]], maps: Mapping[int, Mapping[str, Any]], from_images: set[int]) -> int:
    """The last map that every path from the images to the logits passes, or in a network of parallel branches the last
    of one branch.
    """
    last_reader = {j: i for i, node in enumerate(nodes) for j in references(node)}
    bottlenecks, reach = [], 0
    for i in sorted(from_images):
        if i in maps and reach <= i:
            bottlenecks.append(i)
        reach = max(reach, last_reader.get(i, 0))
    later = [i for i in maps if not bottlenecks or i > bottlenecks[-1]]
    # Keys and values of an attention are no features: a shift of all keys has no effect, so Grad-CAM would weight them
    # with zero.
    features = [i for i in later if nodes[i][0] != "linear"]
    if not bottlenecks:
        return (features or later)[-1]
    # With a class token, the usual choice is the norm before the last attention.
    prefers_later = _has_other_tokens(maps[bottlenecks[-1]]) or 2 * len(later) > len(maps)
    norms = [i for i in features if nodes[i][0] in ("layer_norm", "rms_norm")]
    return (norms or features)[-1] if prefers_later and features else bottlenecks[-1]


def rename_structure(structure: Structure, new: Callable[[str], str]) -> Structure:
    """A structure with other names of tensors and modules."""
    renamers: dict[str, Callable[[Any], Any]] = {
        "aliases": lambda aliases: {new(alias): new(name) for alias, name in aliases.items()},
        "counters": lambda counters: {
            new(name): c | {"statistic": new(c["statistic"])} for name, c in counters.items()
        },
        "assumed": lambda assumed: {new(name): index for name, index in assumed.items()},
        "frozen": lambda names: [new(name) for name in names],
        "heads": lambda heads: [
            head | {key: new(head[key]) for key in ("weight", "bias") if key in head} for head in heads
        ],
        "maps": lambda maps: [m | {"names": [new(name) for name in m["names"]]} for m in maps],
        "default_map": new,
    }
    return {key: renamers[key](value) if key in renamers else value for key, value in structure.items()}
