"""Writes drift.json and noisy.json, a loss and an attack for the tests that run without Python."""

import pathlib

from mp_trainer import Shard, ce, export_method, pgd
from torch import Tensor


def drift(s: Shard, adv: Tensor, weight: float = 0.5) -> Tensor:
    logits = s.net(adv)
    return ce(logits, s.y) + weight * (s.features(logits) - s.features(s.teacher(s.x))).square().mean(1)


def noisy(s: Shard) -> Tensor:
    return pgd(s, lambda a: drift(s, a + 0.01 * s.normal(a)), steps=2)


if __name__ == "__main__":
    folder = pathlib.Path(__file__).parent
    export_method(drift, folder / "drift.json", kind="loss")
    export_method(noisy, folder / "noisy.json", kind="attack", norm="linf")
