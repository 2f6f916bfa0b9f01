"""Writes torchattacks.json: a small network, images, and what torchattacks 3.5 makes of them in float64.

UPGD's margin is max((1 - one_hot) * logits) - logit of the label. That is the margin of Carlini and Wagner only if the
best other logit is positive, so "margin" attacks the logits plus 100, and "margin_floored" the logits minus 100. UPGD
also clips the loss at zero, which stops a fooled image as early stopping does.
"""

import json
import pathlib
from collections.abc import Iterator

import torch
import torchattacks
from torch import Tensor, nn

EPS, STEP_SIZE, STEPS, EOT = 0.1, 0.02, 6, 3


class Net(nn.Module):
    """Two linear layers. Each pass multiplies the hidden units by the next of the given factors, if there are any."""

    def __init__(
        self, hidden: Tensor, head: Tensor, offset: float = 0.0, factors: Iterator[Tensor] | None = None
    ) -> None:
        super().__init__()
        self.hidden, self.head, self.offset, self.factors = nn.Parameter(hidden), nn.Parameter(head), offset, factors

    def forward(self, x: Tensor) -> Tensor:
        h = torch.tanh((x.flatten(1) - 0.5) @ self.hidden.T)
        return (h if self.factors is None else h * next(self.factors)) @ self.head.T + self.offset


def draw(*shape: int) -> Tensor:
    return torch.randn(*shape).round(decimals=2)


def main() -> None:
    torch.set_default_dtype(torch.float64)
    torch.manual_seed(3)
    hidden, head, factors = draw(6, 9), draw(4, 6), 1 + draw(STEPS * EOT, 1, 6)
    x = (0.5 + draw(12, 1, 3, 3) / 4).clamp(0, 1)
    y = Net(hidden, head)(x).argmax(1)
    common = {"eps": EPS, "alpha": STEP_SIZE, "steps": STEPS, "random_start": False}
    results = {
        "margin": torchattacks.UPGD(Net(hidden, head, 100.0), loss="margin", decay=0.0, **common)(x, y),
        "margin_floored": torchattacks.UPGD(Net(hidden, head, -100.0), loss="margin", decay=0.0, **common)(x, y),
        "eot": torchattacks.EOTPGD(Net(hidden, head, 0.0, iter(factors)), eot_iter=EOT, **common)(x, y),
    }
    tensors = {"hidden": hidden, "head": head, "factors": factors, "images": x, "labels": y} | results
    text = json.dumps(
        {name: [round(v, 10) for v in t.flatten().tolist()] for name, t in tensors.items()}, separators=(",", ":")
    )
    pathlib.Path(__file__).with_name("torchattacks.json").write_text(text + "\n")


if __name__ == "__main__":
    main()
