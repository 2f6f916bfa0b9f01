"""Exports timm and torchvision networks with random weights for the benchmarks, at 128 px with 100 classes.

Downloads nothing.

build/pretrained/bin/python scripts/benchnetworks.py FOLDER NAME...
"""

import pathlib
import sys

import timm
import torch
import torchvision
from mp_trainer import export
from torch import nn

SIZE, CLASSES = 128, 100


def create_network(name: str, size: int = SIZE) -> nn.Module:
    """Returns a network whose scales and statistics resemble trained ones.

    timm's initial zeros would hide whole branches from a comparison of logits.
    """
    torch.manual_seed(0)
    net: nn.Module
    if timm.is_model(name):
        has_fixed_size = timm.get_pretrained_cfg(name).fixed_input_size
        net = timm.create_model(name, num_classes=CLASSES, **({"img_size": size} if has_fixed_size else {}))
    else:
        net = torchvision.models.get_model(name, num_classes=CLASSES)
    with torch.no_grad():
        for key, parameter in net.named_parameters():
            if key.endswith("bias"):
                parameter.normal_(0, 0.1)
            elif parameter.dim() == 1:  # the scale of a normalisation, or a layer scale
                ends_branch = parameter.abs().max() < 1e-3
                parameter.uniform_(0.5, 1.5).mul_(0.2 if ends_branch else 1)
        torch.optim.swa_utils.update_bn([torch.randn(8, 3, size, size)], net)
    return net.eval()


def main(folder: pathlib.Path, names: list[str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name in names:
        export(create_network(name), folder / f"{name}.safetensors", SIZE, resize=SIZE)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), sys.argv[2:])
