"""Measures what FARE gains for facebook/dinov2-small; docs/encoders.md has the result.

MINIPLACES has train.txt, val.txt and images/. In an empty folder, run:

    python fare.py MINIPLACES prepare
    mp train flat --recipe fare --model dino.safetensors --epochs 1 --batch-size 16 --lr 2e-5 --val-split 0.02 \\
        --hyperparameters eps=1/255,steps=2 --workers 1 --shards 1 --threads 1 --precision fp32
    mp checkpoint convert fare fare.pth
    python fare.py MINIPLACES 10 1/255    # the number of the probe's classes, and eps
"""

import pathlib
import shutil
import sys

import mp_trainer
import numpy as np
import torch
import transformers
from PIL import Image
from sklearn.linear_model import LogisticRegression
from torch import Tensor, nn

SIZE = 70
MEAN = [0.485, 0.456, 0.406]
STD = [0.229, 0.224, 0.225]


class Probed(nn.Module):
    """Classifies pixels in [0, 1] by the class token of an encoder."""

    def __init__(self, encoder: nn.Module, classes: int) -> None:
        super().__init__()
        self.encoder = encoder
        self.head = nn.Linear(384, classes)
        self.mean = nn.Buffer(torch.tensor(MEAN).view(3, 1, 1))
        self.std = nn.Buffer(torch.tensor(STD).view(3, 1, 1))

    def embed(self, x: Tensor) -> Tensor:
        return self.encoder((x - self.mean) / self.std).pooler_output

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.embed(x))


def list_images(root: pathlib.Path, split: str) -> list[tuple[pathlib.Path, int]]:
    rows = map(str.split, (root / f"{split}.txt").read_text().splitlines())
    return [(root / "images" / name, int(label)) for name, label in rows]


def read_images(root: pathlib.Path, split: str, classes: int, count: int) -> tuple[Tensor, Tensor]:
    """Returns the pixels and labels of evenly spaced images of evenly spaced classes."""
    stride = 100 // classes
    chosen = [(path, label // stride) for path, label in list_images(root, split) if label % stride == 0]
    chosen = chosen[:: len(chosen) // count]
    images = [Image.open(path).convert("RGB").resize((SIZE, SIZE), Image.Resampling.BICUBIC) for path, _ in chosen]
    return torch.tensor(np.stack(images)).permute(0, 3, 1, 2) / 255, torch.tensor([label for _, label in chosen])


def prepare(root: pathlib.Path, encoder: nn.Module) -> None:
    mp_trainer.export(encoder, "dino.safetensors", SIZE, mean=MEAN, std=STD, interpolation="bicubic")
    pathlib.Path("flat").mkdir()
    for path, _ in list_images(root, "train")[3::4]:
        shutil.copy(path, "flat/" + "_".join(path.relative_to(root / "images").parts))


def measure(root: pathlib.Path, encoder: nn.Module, classes: int, eps: str) -> None:
    net = Probed(encoder, classes).eval().requires_grad_(False)
    x, y = read_images(root, "train", classes, 2000)
    probe = LogisticRegression(alpha=100, max_iter=1000).fit(torch.cat([net.embed(part) for part in x.split(50)]), y)
    net.head.load_state_dict({"weight": torch.tensor(probe.coef_), "bias": torch.tensor(probe.intercept_)})

    x, y = read_images(root, "val", classes, 500)
    for name in "original", "fare":
        if name == "fare":
            encoder.load_state_dict(torch.load("fare.pth")["state_dict"])
        clean = (torch.cat([net(part) for part in x.split(50)]).argmax(1) == y).float().mean()
        rows = mp_trainer.attack(net, (x, y), "apgd-ce", eps=eps, steps=20, images=200, mean=0, std=1, quiet=True)
        print(f"{name}: clean {100 * clean:.1f}, robust {rows[0]['top1']:.1f}", flush=True)


if __name__ == "__main__":
    model = transformers.AutoModel.from_pretrained("facebook/dinov2-small")
    if sys.argv[2] == "prepare":
        prepare(pathlib.Path(sys.argv[1]), model)
    else:
        measure(pathlib.Path(sys.argv[1]), model, int(sys.argv[2]), sys.argv[3])
