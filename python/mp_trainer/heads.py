"""Removes the placeholder head of a feature extractor for inference."""

import json
from collections.abc import Mapping
from typing import Any

from safetensors import safe_open

from . import exported

_NO_FEATURES = "does not end with a linear layer or convolution, so it has no features before a head"


def read_output(path: str) -> str | None:
    """What the outputs of a file's network mean: "sigmoid", "features", "regression", or None for the logits of a
    softmax.
    """
    with safe_open(path, "pt") as file:
        return json.loads((file.metadata() or {}).get("mp.images", "{}")).get("output")


def load(path: str) -> exported.Exported:
    net = exported.load(path)
    if read_output(path) != "features":
        return net
    headless = exported.Exported(without_head(net.described), net.state_dict())
    headless.transform = net.transform
    return headless.eval()


def without_head(described: Mapping[str, Any]) -> dict[str, Any]:
    """The graph whose result is the head's input [batch features], as in `mp predict --embeddings`."""
    if "structure" not in described:
        return _without_guessed_head(described)
    heads = described["structure"].get("heads", [])
    tensors = {head[key] for head in heads for key in ("weight", "bias") if key in head}
    values: list[list[Any]] = []
    removed: set[int] = set()
    for i, value in enumerate(described["values"]):
        if (
            value[0] in ("parameter", "buffer")
            and value[1] in tensors
            or removed.intersection(exported.references(value))
        ):
            removed.add(i)
        values.append(["input"] if i in removed else value)  # other values refer to positions

    def put(*value: Any) -> str:
        values.append(list(value))
        return f"%{len(values) - 1}"

    pooled = []
    for head in (head for head in heads if "features" in head):
        channels_first = put("unsqueeze", put("transpose.int", head["features"], 1, head["axis"]), -1)
        pooled.append(put("mean.dim", put("flatten.using_ints", channels_first, 2), [2]))
    if not pooled:
        raise ValueError(f"{described['name']} {_NO_FEATURES}")
    return {
        **described,
        "values": values,
        "result": pooled[0] if len(pooled) == 1 else put("mean.dim", put("stack", pooled), [0]),
    }


def _without_guessed_head(described: Mapping[str, Any]) -> dict[str, Any]:
    """without_head for formats 1 to 3, which do not record the head."""
    outputs = [described["result"]]
    if described.get("two_heads"):
        outputs = _value(described, _value(described, described["result"])[1])[1:]
    heads = [_find_head(described, output) for output in outputs]
    removed = {*heads, *(parameter for head in heads for parameter in _value(described, head)[2:4])}
    # Other values refer to positions, so heads and their parameters are replaced instead of removed.
    kept = [
        ["input"] if f"%{i}" in removed else v
        for i, v in enumerate(described["values"][: max(int(head[1:]) for head in heads)])
    ]
    inputs = [_value(described, head)[1] for head in heads]
    if len(heads) == 2:
        kept += [["add.Tensor", *inputs], ["div.Scalar", f"%{len(kept)}", 2]]
    elif _value(described, heads[0])[0] == "conv2d":
        kept.append(["mean.dim", inputs[0], [2, 3]])
    else:
        return {**described, "values": kept, "result": inputs[0]}
    return {**described, "values": kept, "result": f"%{len(kept) - 1}"}


def _find_head(described: Mapping[str, Any], output: str) -> str:
    """The last linear layer or convolution that output is computed from."""
    while (value := _value(described, output))[0] not in ("linear", "conv2d"):
        if not (len(value) > 1 and isinstance(value[1], str) and value[1].startswith("%")):
            raise ValueError(f"{described['name']} {_NO_FEATURES}")
        output = value[1]
    return output


def _value(described: Mapping[str, Any], reference: str) -> list[Any]:
    return described["values"][int(reference[1:])]
