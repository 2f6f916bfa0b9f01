"""Writes the two 16-px datasets of sumaccuracy.yaml into the current folder.

sumdatasets.py MINIPLACES PHOTOS

places.npz has all of MiniPlaces. In crops.npz, each JPEG file in PHOTOS is a class, and its images are random crops.
"""

import sys
from pathlib import Path

import numpy as np
from PIL import Image

SIZE = 16
CROPS = {"train": 64, "val": 5}  # of each photo


def write_places(root: Path) -> None:
    arrays = {}
    for split in ("train", "val"):
        rows = [line.split() for line in (root / f"{split}.txt").read_text().splitlines()]
        photos = (Image.open(root / name).convert("RGB") for name, _ in rows)
        arrays[f"x_{split}"] = np.stack([photo.resize((SIZE, SIZE), Image.Resampling.BILINEAR) for photo in photos])
        arrays[f"y_{split}"] = np.array([int(label) for _, label in rows])
    np.savez("places.npz", **arrays)


def draw_crop(photo: Image.Image, generator: np.random.Generator) -> Image.Image:
    size = min(photo.size) * generator.uniform(0.4, 0.9)
    left = generator.uniform(0, photo.width - size)
    top = generator.uniform(0, photo.height - size)
    return photo.resize((SIZE, SIZE), Image.Resampling.BILINEAR, box=(left, top, left + size, top + size))


def write_crops(folder: Path) -> None:
    generator = np.random.default_rng(0)
    photos = [Image.open(path).convert("RGB") for path in sorted(folder.glob("*.JPEG"))]
    for photo in photos:
        photo.thumbnail((96, 96))

    arrays = {}
    for split, count in CROPS.items():
        arrays[f"x_{split}"] = np.stack([draw_crop(photo, generator) for photo in photos for _ in range(count)])
        arrays[f"y_{split}"] = np.arange(len(photos)).repeat(count)
    np.savez("crops.npz", **arrays)


if __name__ == "__main__":
    write_places(Path(sys.argv[1]))
    write_crops(Path(sys.argv[2]))
