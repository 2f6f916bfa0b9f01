"""The training method of the recipe fare: Schlarmann et al., "Robust CLIP: Unsupervised Adversarial Fine-Tuning of
Vision Embeddings for Robust Large Vision-Language Models", 2024.
"""

from torch import Tensor

from .method import Shard, pgd


def fare(s: Shard, eps: float = 4 / 255, steps: int = 10, step_size: float | None = None) -> Tensor:
    """Keeps the embeddings of attacked images close to those that the teacher has for the clean ones."""
    original = s.features(s.teacher(s.x))

    def distance(output: Tensor) -> Tensor:
        return (s.features(output) - original).square().sum(1)

    adv = pgd(s, lambda a: distance(s.net(a, "eval")), eps, steps=steps, step_size=step_size)
    return distance(s.net(adv))
