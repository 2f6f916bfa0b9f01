"""The peers of `mp bench data`. The argument is a photoSpec as JSON.

It prints the names of the installed peers, then answers each name on standard input with the CPU seconds of one pass.
"""

import contextlib
import json
import sys
import time
from collections.abc import Callable
from itertools import islice

import torch
from PIL import Image
from timm.data import Mixup, create_transform
from torchvision import transforms

MEAN, STD = [0.485, 0.456, 0.406], [0.229, 0.224, 0.225]


class Photos:
    def __init__(self, paths: list[str], transform: Callable[[Image.Image], torch.Tensor]) -> None:
        self.paths, self.transform = paths, transform

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, i: int) -> tuple[torch.Tensor, int]:
        with Image.open(self.paths[i]) as image:
            return self.transform(image.convert("RGB")), 0


def make_data_loader(photos: Photos, batch: int, mix: Mixup | None = None) -> Callable[[int], None]:
    def load(batches: int) -> None:
        # Worker processes would add the cost of passing batches between processes.
        for images, labels in islice(torch.utils.data.DataLoader(photos, batch_size=batch), batches):
            if mix:
                mix(images, labels)

    return load


def make_dali_loader(paths: list[str], size: int, batch: int) -> Callable[[int], None]:
    from nvidia.dali import Pipeline, fn

    with Pipeline(
        batch, num_threads=1, device_id=None, prefetch_queue_depth=1, exec_async=False, exec_pipelined=False
    ) as pipeline:
        files, _ = fn.readers.file(files=paths)
        crops = fn.decoders.image_random_crop(
            files, device="cpu", random_area=[0.08, 1.0], random_aspect_ratio=[3 / 4, 4 / 3]
        )
        images = fn.resize(crops, size=[size, size], antialias=True)
        mean, std = [255 * v for v in MEAN], [255 * v for v in STD]
        pipeline.set_outputs(fn.crop_mirror_normalize(images, mean=mean, std=std, mirror=fn.random.coin_flip()))
    pipeline.build()

    def load(batches: int) -> None:
        for _ in range(batches):
            pipeline.run()

    return load


def main() -> None:
    spec = json.loads(sys.argv[1])
    with open(spec["list"], encoding="utf-8") as file:
        paths, size, batch = json.load(file), spec["size"], spec["batch"]
    torch.set_num_threads(1)
    crop = [
        transforms.RandomResizedCrop(size),
        transforms.RandomHorizontalFlip(),
        transforms.ToTensor(),
        transforms.Normalize(MEAN, STD),
    ]
    singh = create_transform(
        size,
        is_training=True,
        auto_augment="rand-m9-mstd0.5-inc1",
        interpolation="bicubic",
        re_prob=0.25,
        re_mode="pixel",
    )
    peers = {
        "torchvision": make_data_loader(Photos(paths, transforms.Compose(crop)), batch),
        "timm": make_data_loader(Photos(paths, singh), batch, Mixup(mixup_alpha=0.8, cutmix_alpha=1.0)),
    }
    with contextlib.suppress(ModuleNotFoundError):
        peers["DALI"] = make_dali_loader(paths, size, batch)
    for load in peers.values():
        load(1)
    print(json.dumps(list(peers)), flush=True)
    for line in sys.stdin:
        start = time.process_time()
        peers[line.strip()](len(paths) // batch)
        print(time.process_time() - start, flush=True)


main()
