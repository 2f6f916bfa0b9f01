"""PyTorch's part of `mp doctor gpu`: OUT FUNCTION ARGUMENTS writes the function's result to OUT as JSON."""

import json
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from safetensors.torch import load_file
from torch import nn

from .export import export

IMAGES, SIZE, CLASSES, WIDTH, HEADS = 16, 32, 4, 32, 4
MEAN, STD = 0.5, 0.25


class Network(nn.Module):
    """The layers of common families. It has no kinks, at which rounding could change a gradient by much."""

    def __init__(self) -> None:
        super().__init__()
        self.features = nn.Sequential(
            nn.Conv2d(3, 16, 3, padding=1, bias=False),
            nn.BatchNorm2d(16),
            nn.SiLU(),
            nn.AvgPool2d(3, stride=2, padding=1),
            nn.Conv2d(16, 16, 5, padding=2, groups=16, bias=False),
            nn.GroupNorm(4, 16),
            nn.GELU(),
            nn.AvgPool2d(3, stride=1, padding=1, count_include_pad=False),
            nn.Conv2d(16, WIDTH, 4, stride=4),
        )
        self.norm = nn.LayerNorm(WIDTH)
        self.qkv = nn.Linear(WIDTH, 3 * WIDTH)
        self.head = nn.Linear(WIDTH, CLASSES)

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        tokens = self.features(images).flatten(2).transpose(1, 2)
        q, k, v = self.qkv(self.norm(tokens)).unflatten(2, (3, HEADS, -1)).permute(2, 0, 3, 1, 4).unbind(0)
        tokens = tokens + F.scaled_dot_product_attention(q, k, v).transpose(1, 2).flatten(2)
        return self.head(tokens.mean(1))


def create_inputs() -> tuple[Network, torch.Tensor, torch.Tensor]:
    """The network, images [N H W 3] of bytes, and labels; the same in every call."""
    torch.manual_seed(0)
    images = torch.randint(256, (IMAGES, SIZE, SIZE, 3), dtype=torch.uint8)
    return Network(), images, torch.arange(IMAGES) % CLASSES


def describe() -> dict[str, Any]:
    return {"version": str(torch.__version__), "cuda": torch.cuda.is_available(), "timm": find_spec("timm") is not None}


def prepare(directory: str) -> dict[str, Any]:
    """Writes the network and a dataset, and returns their paths."""
    net, images, labels = create_inputs()
    network_path = f"{directory}/network.safetensors"
    export(net, network_path, SIZE, mean=[MEAN] * 3, std=[STD] * 3)

    images_path = f"{directory}/images.npz"
    x, y = images.numpy(), labels.numpy()
    np.savez(images_path, x_train=x, y_train=y, x_val=255 - x, y_val=y)
    return {"network": network_path, "images": images_path}


def export_family(directory: str, name: str, size: str) -> dict[str, Any]:
    """Writes one of timm's networks with random weights, and returns its path."""
    import timm

    torch.manual_seed(0)
    pixels = int(size)
    options = {"img_size": pixels} if timm.get_pretrained_cfg_value(name, "fixed_input_size") else {}
    path = f"{directory}/network.safetensors"
    export(timm.create_model(name, num_classes=CLASSES, **options), path, pixels)
    return {"network": path}


def compare(weights_path: str) -> dict[str, Any]:
    """Returns the parameter whose update differs most from one step of SGD with a learning rate of 1 in float64."""
    net, images, labels = create_inputs()
    net.double()
    inputs = (images.permute(0, 3, 1, 2).double() / 255 - MEAN) / STD
    names, parameters = zip(*net.named_parameters(), strict=True)
    gradients = torch.autograd.grad(F.cross_entropy(net(inputs), labels), parameters)

    trained = load_file(weights_path)
    errors = {}
    for name, initial, gradient in zip(names, parameters, gradients, strict=True):
        error = (initial - trained[name] - gradient).norm() / gradient.norm()
        errors[name] = error.nan_to_num(nan=sys.float_info.max).item()
    worst = max(errors, key=errors.__getitem__)
    return {"parameter": worst, "error": errors[worst]}


def main(out: str, function: str, *arguments: str) -> None:
    torch.set_num_threads(1)  # other checks run at the same time
    Path(out).write_text(json.dumps(globals()[function](*arguments)))


if __name__ == "__main__":
    main(*sys.argv[1:])
