"""One SGD update per step on the mean loss of a batch whose shards have their own batch norm statistics."""

import json
import sys
from typing import Any

import torch
import torch.nn.functional as F
from recipes import PIXELS, Net, decode, encode

LR = 0.05


def update(step: dict[str, Any]) -> dict[str, Any]:
    state = {name: decode(t) for name, t in step["state"].items()}
    params = {name: t.requires_grad_() for name, t in state.items() if "running_" not in name}
    logits, statistics_by_image = [], []
    for x in map(decode, step["images"]):
        statistics = {name: t.clone() for name, t in state.items() if name not in params}
        logits.append(Net(params | statistics, PIXELS, 0.1)(x))
        statistics_by_image += [statistics] * len(x)
    loss = F.cross_entropy(torch.cat(logits), torch.cat([decode(t) for t in step["targets"]]))
    params = {
        name: p - LR * g for (name, p), g in zip(params.items(), torch.autograd.grad(loss, list(params.values())))
    }
    means = {name: torch.stack([s[name] for s in statistics_by_image]).mean(0) for name in statistics_by_image[0]}
    return {name: encode(t) for name, t in (params | means).items()}


if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    torch.set_num_threads(1)
    json.dump([update(step) for step in json.load(sys.stdin)], sys.stdout)
