"""Measures what FARE gains for facebook/dinov2-small; docs/encoders.md has the result.

python scripts/bench/fare.py MINIPLACES FOLDER, where MINIPLACES has train.txt, val.txt and images/.
"""

import pathlib
import sys

import mp_trainer
import numpy as np
import torch
import transformers
from PIL import Image
from sklearn.linear_model import LogisticRegression
from torch import Tensor, nn

SIZE = 70
EPS = "1/255"
MEAN = [0.485, 0.456, 0.406]
STD = [0.229, 0.224, 0.225]


class Probed(nn.Module):
    """Classifies pixels in [0, 1] by the class token of an encoder."""

    def __init__(self, encoder: nn.Module) -> None:
        super().__init__()
        self.encoder = encoder
        self.head = nn.Linear(384, 10)
        self.mean = nn.Buffer(torch.tensor(MEAN).view(3, 1, 1))
        self.std = nn.Buffer(torch.tensor(STD).view(3, 1, 1))

    def embed(self, x: Tensor) -> Tensor:
        return self.encoder((x - self.mean) / self.std).pooler_output

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.embed(x))


def list_images(root: pathlib.Path, split: str) -> list[tuple[pathlib.Path, int]]:
    rows = map(str.split, (root / f"{split}.txt").read_text().splitlines())
    return [(root / "images" / name, int(label)) for name, label in rows]


def read_probe_images(root: pathlib.Path, split: str) -> tuple[Tensor, Tensor]:
    """Returns the pixels and labels of every tenth class."""
    chosen = [(path, label // 10) for path, label in list_images(root, split) if label % 10 == 0]
    images = [Image.open(path).convert("RGB").resize((SIZE, SIZE), Image.Resampling.BICUBIC) for path, _ in chosen]
    return torch.tensor(np.stack(images)).permute(0, 3, 1, 2) / 255, torch.tensor([label for _, label in chosen])


def fit_probe(net: Probed, x: Tensor, y: Tensor) -> None:
    with torch.no_grad():
        probe = LogisticRegression(C=0.01, max_iter=1000).fit(torch.cat([net.embed(part) for part in x.split(50)]), y)
    net.head.load_state_dict({"weight": torch.tensor(probe.coef_), "bias": torch.tensor(probe.intercept_)})
