"""SmoothAdv: Salman et al., "Provably Robust Deep Learning via Adversarially Trained Smoothed Classifiers", 2019.

An l2 attack on the mean prediction over noisy copies of an image. The attack and the update use the same noise.

mp train DATA --training-method smoothadv.py:smoothadv
"""

from mp_trainer import Shard, ce, pgd
from torch import Tensor


def smoothadv(
    s: Shard, sigma: float = 0.25, copies: int = 2, eps: float = 0.5, steps: int = 2, warmup_epochs: int = 10
) -> Tensor:
    noise = sigma * s.normal(s.x.repeat(copies, 1, 1, 1))

    def smoothed_loss(a: Tensor) -> Tensor:
        log_p = s.net(a.repeat(copies, 1, 1, 1) + noise, "eval").log_softmax(1)
        return ce(log_p.unflatten(0, (copies, -1)).logsumexp(0), s.y)  # ce normalizes the sum of the probabilities

    radius = eps * ((s.epoch + 1) / max(warmup_epochs, 1)).clamp_max(1)
    adv = pgd(s, smoothed_loss, radius, steps=steps, step_size=2 * radius / steps, norm="l2", start="clean")
    logits = s.net(adv.repeat(copies, 1, 1, 1) + noise)
    s.log_accuracy(logits.unflatten(0, (copies, -1))[0])
    return ce(logits, s.y.repeat(copies)).unflatten(0, (copies, -1)).mean(0)
