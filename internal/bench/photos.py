"""Prints the images per CPU second of one pass of a DataLoader, for `mp bench data`. The argument is a photoPass as JSON."""

import json
import sys
import time
from collections.abc import Callable

import torch
from PIL import Image
from timm.data import Mixup, create_transform
from torchvision import transforms


class Photos:
    def __init__(self, paths: list[str], transform: Callable[[Image.Image], torch.Tensor]) -> None:
        self.paths, self.transform = paths, transform

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, i: int) -> tuple[torch.Tensor, int]:
        with Image.open(self.paths[i]) as image:
            return self.transform(image.convert("RGB")), 0


def main() -> None:
    spec = json.loads(sys.argv[1])
    with open(spec["list"], encoding="utf-8") as file:
        paths = json.load(file)
    torch.set_num_threads(1)
    mix = None
    if spec["timm"]:
        transform = create_transform(
            spec["size"], is_training=True, auto_augment="rand-m9-mstd0.5-inc1", interpolation="bicubic", re_prob=0.25, re_mode="pixel"
        )
        mix = Mixup(mixup_alpha=0.8, cutmix_alpha=1.0)
    else:
        crop = [transforms.RandomResizedCrop(spec["size"]), transforms.RandomHorizontalFlip()]
        transform = transforms.Compose([*crop, transforms.ToTensor(), transforms.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])])

    def load(files: list[str]) -> None:
        # Worker processes would add the cost of passing batches between processes.
        for images, labels in torch.utils.data.DataLoader(Photos(files, transform), batch_size=spec["batch"]):
            if mix:
                mix(images, labels)

    load(paths[: spec["batch"]])
    start = time.process_time()
    load(paths)
    print(len(paths) / (time.process_time() - start))


main()
