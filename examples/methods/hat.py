"""HAT: Rade and Moosavi-Dezfooli, "Reducing Excessive Margin to Achieve a Better Accuracy vs.
Robustness Trade-off", 2022.

TRADES with helper examples at twice the perturbation. They get the label that a naturally trained teacher gives the
adversarial example.

mp train DATA --training-method hat.py:hat --teacher NATURAL_RUN
"""

from mp_trainer import Shard, ce, kl, pgd
from torch import Tensor


def hat(s: Shard, beta: float = 2.5, gamma: float = 0.5, eps: float = 8 / 255, steps: int = 10) -> Tensor:
    clean = s.net(s.x, "eval").detach()
    adv = pgd(s, lambda a: kl(s.net(a, "eval"), clean), eps, steps=steps, start="normal")
    logits = s.net(s.x)
    s.log_accuracy(logits)
    robust = kl(s.net(adv), logits)
    helper = ce(s.net(s.x + 2 * (adv - s.x)), s.teacher(adv).argmax(1))
    return ce(logits, s.y) + beta * robust + gamma * helper
