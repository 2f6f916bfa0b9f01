"""CFA: Wei et al., "CFA: Class-wise Calibrated Fair Adversarial Training", 2023.

TRADES in which a class's eps and beta grow with its robust training accuracy in the last epoch. The paper's
fairness-aware weight averaging is omitted.

mp train DATA --training-method cfa.py:cfa
"""

from mp_trainer import Shard, ce, kl, pgd
from torch import Tensor


def cfa(
    s: Shard,
    beta: float = 6.0,
    eps_offset: float = 0.3,
    beta_offset: float = 0.5,
    eps: float = 8 / 255,
    steps: int = 10,
) -> Tensor:
    accuracy = s.table("robust_accuracy", initial=0.5)[s.y]
    clean = s.net(s.x, "eval").detach()
    adv = pgd(s, lambda a: kl(s.net(a, "eval"), clean), (eps_offset + accuracy) * eps, steps=steps, start="normal")
    logits, adv_logits = s.net(s.x), s.net(adv)
    s.mean_by_class("robust_accuracy", adv_logits.argmax(1) == s.y)
    weight = (beta_offset + accuracy) * beta
    return (ce(logits, s.y) + weight * kl(adv_logits, logits)) / (1 + weight)
