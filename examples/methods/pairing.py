"""One-step training with logit pairing, the penalty of Jia et al., "Prior-Guided Adversarial Initialization", 2022.

N-FGSM, plus the mean squared change of the logits across its step. The attack's forward pass serves the penalty too,
so an update costs as much as one of two-step PGD training. noise is in units of eps.

mp train DATA --training-method pairing.py:pairing
"""

from mp_trainer import Shard, ce
from torch import Tensor


def pairing(s: Shard, weight: float = 3.0, eps: float = 8 / 255, noise: float = 1.0) -> Tensor:
    start = s.leaf((s.x + s.uniform(s.x, -noise * eps, noise * eps)).clamp(0, 1))
    before = s.net(start)
    step = eps * s.grad(ce(before, s.y), start).sign()
    after = s.net((start + step).clamp(0, 1).detach())

    change = (after - before).square().mean(1)
    s.log("change", change)
    return ce(after, s.targets) + weight * change
