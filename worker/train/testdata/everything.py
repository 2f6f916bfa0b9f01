"""A training method that uses the whole interface.

Run this file to write everything.json, which the Go tests train with.
"""

import json
import pathlib

import torch
import torch.nn.functional as F
from mp_trainer import Shard, ce, export_method, kl, pgd

EPS = 8 / 255


def everything(s: Shard, beta: float = 2.0) -> torch.Tensor:
    x, other = s.views(2)
    shift = s.rows("shift", s.uniform(x[:, :, :1, :1], -EPS, EPS))
    shifted = s.leaf(x + shift)
    with torch.no_grad():
        soft = (s.teacher(x) + s.ema(x)) / 2
    g = s.grad(kl(s.net(shifted, "eval"), soft), shifted, differentiable=True)
    s.store("shift", shift + EPS * g.sum((2, 3), keepdim=True).sign())
    eps = EPS * (0.5 + s.table("confidence", 0.25)[s.y])
    adv = pgd(s, lambda a: kl(s.net(a, "batch"), s.teacher(a)), eps, steps=2, start="normal")
    moved = s.ascend(F.cross_entropy(s.net(adv), s.y, reduction="none"), 0.05 * (1 + s.progress))
    other = other + 0.1 * s.normal(torch.cat([x, other])).unflatten(0, (2, -1))[1]
    clean, logits = s.net(other, at=moved), s.net(adv, at=moved)
    s.mean_by_class("confidence", logits.softmax(1).gather(1, s.y[:, None]).squeeze(1))
    penalty = g.square().sum((1, 2, 3))
    s.log("penalty", penalty)
    return ce(logits, s.targets) + beta * kl(logits, clean) + (1 + s.epoch + s.step % 2) * penalty


if __name__ == "__main__":
    path = pathlib.Path(__file__).with_suffix(".json")
    export_method(everything, path, channels=3)
    # they name local paths
    path.write_text(json.dumps(json.loads(path.read_text()) | {"warnings": []}, separators=(",", ":")) + "\n")
