"""Consistency-AT: Tack et al., "Consistency Regularization for Adversarial Robustness", 2022.

PGD training on two augmentations of each image, with the Jensen-Shannon divergence between their sharpened predictions
as a penalty.

mp train DATA --training-method consistency.py:consistency --augment strong
"""

import math

import torch
from mp_trainer import Shard, ce, kl, pgd
from torch import Tensor


def consistency(
    s: Shard, weight: float = 1.0, temperature: float = 0.5, eps: float = 8 / 255, steps: int = 10
) -> Tensor:
    labels = s.y.repeat(2)
    adv = pgd(s, lambda a: ce(s.net(a, "eval"), labels), eps, steps=steps, x=torch.cat(s.views(2)))
    logits = s.net(adv).unflatten(0, (2, -1))  # [2 N K]
    s.log_accuracy(logits[0])
    sharp = (logits / temperature).log_softmax(2)
    mixture = sharp.logsumexp(0) - math.log(2)
    divergence = (kl(mixture, sharp[0]) + kl(mixture, sharp[1])) / 2
    s.log("js", divergence)
    return (ce(logits[0], s.y) + ce(logits[1], s.y)) / 2 + weight * divergence
