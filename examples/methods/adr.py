"""ADR: Wu, Wang and Chen, "Annealing Self-Distillation Rectification Improves Adversarial Training", 2024.

PGD training on a mixture of the label and the EMA network's prediction. The mixture and the temperature follow cosine
schedules.

mp train DATA --training-method adr.py:adr --ema 0.995
"""

import math

import torch
from mp_trainer import Shard, ce, pgd
from torch import Tensor


def adr(
    s: Shard,
    first_temperature: float = 2.5,
    last_temperature: float = 2.0,
    first_mix: float = 0.7,
    last_mix: float = 0.95,
    eps: float = 8 / 255,
    steps: int = 10,
) -> Tensor:
    annealed = (1 - torch.cos(math.pi * s.progress)) / 2
    temperature = first_temperature + (last_temperature - first_temperature) * annealed
    predicted = (s.ema(s.x) / temperature).softmax(1)
    # The further the EMA is from predicting the label, the less it counts.
    error = predicted.amax(1, keepdim=True) - predicted.gather(1, s.y[:, None])
    mix = (first_mix + (last_mix - first_mix) * annealed - error).clamp(0, 1)
    target = mix * predicted + (1 - mix) * s.targets
    adv = pgd(s, lambda a: ce(s.net(a, "eval"), target), eps, steps=steps)
    return ce(s.net(adv), target)
