"""SCORE: Pang et al., "Robustness and Accuracy Could Be Reconcilable by (Proper) Definition", 2022.

TRADES with the squared distance between probabilities in place of cross-entropy and KL. The attack uses batch
statistics.

mp train DATA --training-method score.py:score
"""

from mp_trainer import Shard, pgd
from torch import Tensor


def squared_error(logits: Tensor, probabilities: Tensor) -> Tensor:
    return (logits.softmax(1) - probabilities).square().sum(1)


def score(s: Shard, beta: float = 4.0, eps: float = 8 / 255, steps: int = 10) -> Tensor:
    logits = s.net(s.x)
    s.log_accuracy(logits)
    clean = logits.softmax(1)
    adv = pgd(s, lambda a: squared_error(s.net(a, "batch"), clean.detach()), eps, steps=steps)
    return squared_error(logits, s.targets) + beta * squared_error(s.net(adv), clean)
