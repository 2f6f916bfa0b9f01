"""Writes the shard gradients of one adversarial step of pretrained ResNet-50, for `mp bench ring --replay`.

    build/pretrained/bin/python scripts/bench/gradients.py PHOTOS OUT

PHOTOS has ImageNet photos in WordNet folders. OUT gets model.json, and a file of float32 for each shard. That has every
eighth block of the gradient and the running statistics, so it is as long as a lane, and typical of all eight.
"""

import argparse
import json
from pathlib import Path

import timm
import torch
import torch.nn.functional as F
from PIL import Image
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD, ImageNetInfo
from torch import nn
from torchvision import transforms

BLOCK = 256
LANES = 8
SHARD_IMAGES = 8
# The attack of salman2020.
EPS = 4 / 255
ATTACK_STEPS = 3


def measure_readiness(model: nn.Module) -> dict[nn.Parameter, float]:
    """Returns the fraction of the backward pass's operations after which each parameter's gradient is final."""
    operations: dict[nn.Module, int] = {}

    def count(module: nn.Module, _: tuple, output: torch.Tensor) -> None:
        is_product = isinstance(module, (nn.Conv2d, nn.Linear))
        operations[module] = output.numel() * module.weight[0].numel() if is_product else 0

    hooks = [m.register_forward_hook(count) for m in model.modules() if list(m.parameters(recurse=False))]
    model.eval()(torch.zeros(1, 3, 224, 224))
    for hook in hooks:
        hook.remove()

    ready = {}
    done = 0
    for module in reversed(operations):
        done += operations[module]
        ready.update({p: done / sum(operations.values()) for p in module.parameters()})
    return ready


def attack(model: nn.Module, clean: torch.Tensor, labels: torch.Tensor) -> torch.Tensor:
    model.eval()
    images = clean.clone()
    for _ in range(ATTACK_STEPS):
        (gradient,) = torch.autograd.grad(F.cross_entropy(model(images.requires_grad_()), labels), images)
        images = (images.detach() + 2 / 3 * EPS * gradient.sign()).clamp(clean - EPS, clean + EPS).clamp(0, 1)
    return images


def compute_shard(model: nn.Module, images: torch.Tensor, labels: torch.Tensor) -> torch.Tensor:
    """Returns the gradient and the running statistics, and leaves the model unchanged."""
    images = attack(model, images, labels)
    buffers = {name: b.clone() for name, b in model.named_buffers()}
    logits = torch.func.functional_call(model.train(), buffers, images)
    gradients = torch.autograd.grad(F.cross_entropy(logits, labels), list(model.parameters()))
    return torch.cat([t.flatten() for t in (*gradients, *buffers.values()) if t.is_floating_point()])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("photos", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--shards", type=int, default=64, help="one for each GPU")
    parser.add_argument("--image-size", type=int, default=96)
    args = parser.parse_args()
    classes = {name: index for index, name in enumerate(ImageNetInfo().label_names())}
    photos = sorted(path for path in args.photos.glob("*/*") if path.parent.name in classes)
    if not photos:
        parser.error(f"{args.photos} has no photos in folders such as n01440764")

    torch.manual_seed(0)
    normalize = transforms.Normalize(IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD)
    model = timm.create_model("resnet50.a1_in1k", pretrained=True)
    model.register_forward_pre_hook(lambda _, inputs: normalize(inputs[0]))
    crop = transforms.Compose([transforms.RandomResizedCrop(args.image_size), transforms.ToTensor()])

    args.out.mkdir(parents=True, exist_ok=True)
    for shard in range(args.shards):
        paths = [photos[i] for i in torch.randperm(len(photos))[:SHARD_IMAGES]]
        images = torch.stack([crop(Image.open(path).convert("RGB")) for path in paths])
        vector = compute_shard(model, images, torch.tensor([classes[path.parent.name] for path in paths]))
        blocks = F.pad(vector, (0, -len(vector) % BLOCK)).view(-1, BLOCK)
        blocks[::LANES].contiguous().numpy().tofile(args.out / f"shard-{shard}")

    ready = measure_readiness(model)
    parameters = [{"shape": list(p.shape), "ready": ready[p]} for p in model.parameters()]
    (args.out / "model.json").write_text(json.dumps({"shards": args.shards, "parameters": parameters}))


if __name__ == "__main__":
    main()
