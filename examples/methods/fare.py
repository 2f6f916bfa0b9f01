"""FARE: Schlarmann et al., "Robust CLIP: Unsupervised Adversarial Fine-Tuning of Vision Embeddings for Robust Large
Vision-Language Models", 2024.

Keeps the features of attacked images close to those that the original network has for the clean ones. It uses no labels
and does not train the head. The paper's networks have no batch norm; --freeze-stats keeps its statistics those of the
teacher.

mp train DATA --init BEST --teacher BEST --training-method fare.py:fare --freeze fc --freeze-stats --lr 0.001

BEST is a run's best checkpoint, and fc is its head, which weight decay would otherwise shrink.
"""

from mp_trainer import Shard, pgd
from torch import Tensor


def fare(s: Shard, eps: float = 4 / 255, steps: int = 10) -> Tensor:
    original = s.features(s.teacher(s.x))

    def distance(logits: Tensor) -> Tensor:
        return (s.features(logits) - original).square().sum(1)

    adv = pgd(s, lambda a: distance(s.net(a, "eval")), eps, steps=steps)
    return distance(s.net(adv))
