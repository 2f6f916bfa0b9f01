"""Prints what torchvision and timm make of photos, as JSON for whole_test.go.

With MPTEST_SHARED, the photos of its data/imagenet-100.tar.gz are cropped too.
"""

import base64
import io
import json
import os
import random
import tarfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import numpy as np
import torch
from PIL import Image, ImageOps
from timm.data import mixup, random_erasing
from torchvision.transforms import ColorJitter, InterpolationMode, RandomResizedCrop, functional

DRAWS, TILE = 3000, 16


def encode(content: bytes) -> str:
    return base64.b64encode(content).decode()


def make_noise(width: int, height: int) -> Image.Image:
    return Image.frombytes("RGB", (width, height), random.randbytes(3 * width * height))


def make_files() -> Iterator[tuple[str, bytes]]:
    kinds = [("RGB", "JPEG", {"subsampling": s, "progressive": p}, 1) for s in range(3) for p in (False, True)]
    kinds += [("RGB", "JPEG", {}, orientation) for orientation in range(2, 9)]
    kinds += [
        ("L", "JPEG", {}, 1),
        ("CMYK", "JPEG", {}, 1),
        ("RGB", "JPEG", {"restart_marker_blocks": 3}, 1),
        ("RGB", "PNG", {}, 6),
    ]
    for mode, name, options, orientation in kinds:
        file, exif = io.BytesIO(), Image.Exif()
        exif[0x0112] = orientation
        make_noise(67, 43).resize((203, 131)).convert(mode).save(file, name, exif=exif, **options)
        yield f"{mode} {name} {options} orientation {orientation}", file.getvalue()
    photos = Path(os.environ.get("MPTEST_SHARED", ""), "data/imagenet-100.tar.gz")
    if photos.exists():
        with tarfile.open(photos) as archive:
            yield from ((m.name, archive.extractfile(m).read()) for m in archive if m.name.endswith(".JPEG"))


def draw_box(image: Image.Image) -> tuple[int, int, int, int]:
    top, left, height, width = RandomResizedCrop.get_params(image, [0.08, 1], [3 / 4, 4 / 3])
    return left, top, width, height


def crop_file(name: str, file: bytes) -> dict[str, object]:
    image = ImageOps.exif_transpose(Image.open(io.BytesIO(file))).convert("RGB")
    boxes = [(0, 0, *image.size), (image.width - 1, image.height - 1, 1, 1), *(draw_box(image) for _ in range(8))]
    crops = []
    for i, (left, top, width, height) in enumerate(boxes):
        size, bicubic = 224 if i > 7 else 48, i % 2 == 1
        mode = InterpolationMode.BICUBIC if bicubic else InterpolationMode.BILINEAR
        # Two calls resize the columns first, as one does before Pillow 13.
        columns = functional.resized_crop(image, top, left, height, width, [height, size], mode)
        pixels = functional.resize(columns, [size, size], mode).tobytes()
        crops.append({"box": boxes[i], "size": size, "bicubic": bicubic, "pixels": encode(pixels)})
    return {"name": name, "file": encode(file), "crops": crops}


def draw_erased_box() -> tuple[int, int, int, int]:
    erased = random_erasing.RandomErasing(1, mode="pixel", device="cpu")(torch.zeros(1, 64, 64))
    left, top, right, bottom = Image.fromarray(erased[0].numpy() != 0).getbbox()
    return left, top, right - left, bottom - top


def jitter_tile() -> dict[str, object]:
    image, jitter = make_noise(TILE, TILE), ColorJitter(0.6, 0.6, 0.6)
    draws = jitter.get_params(jitter.brightness, jitter.contrast, jitter.saturation, None)
    with mock.patch.object(jitter, "get_params", return_value=draws):
        pixels = jitter(image).tobytes()
    return {
        "source": encode(image.tobytes()),
        "order": [i for i in draws[0].tolist() if i < 3],
        "factors": draws[1:4],
        "pixels": encode(pixels),
    }


def mix_tiles(cut: bool) -> dict[str, object]:
    source = np.stack([make_noise(TILE, TILE) for _ in range(4)])
    mix, weight, x, y = (
        mixup.Mixup(label_smoothing=0, num_classes=4),
        random.random(),
        random.randrange(TILE),
        random.randrange(TILE),
    )
    with (
        mock.patch.object(mix, "_params_per_batch", return_value=(weight, cut)),
        mock.patch.object(np.random, "randint", side_effect=[y, x]),
    ):
        images, targets = mix(torch.tensor(source).permute(0, 3, 1, 2).float(), torch.arange(4))
    pixels = encode(images.permute(0, 2, 3, 1).round().byte().numpy().tobytes())
    return {
        "source": encode(source.tobytes()),
        "cut": cut,
        "lambda": weight,
        "x": x,
        "y": y,
        "pixels": pixels,
        "target": targets[0, 0].item(),
    }


def main() -> None:
    random.seed(0)
    np.random.seed(0)
    torch.manual_seed(0)
    torch.set_num_threads(1)
    shapes = [Image.new("1", shape) for shape in [(500, 375), (100, 700)]]
    mix = mixup.Mixup(0.8, 1.0)
    reference = {
        "files": [crop_file(*file) for file in make_files()],
        "shapes": [
            {"w": image.width, "h": image.height, "boxes": [draw_box(image) for _ in range(DRAWS)]} for image in shapes
        ],
        "erased": [draw_erased_box() for _ in range(DRAWS)],
        "jitters": [jitter_tile() for _ in range(30)],
        "mixes": [mix_tiles(i % 2 == 0) for i in range(20)],
        "weights": [float(mix._mix_batch(torch.zeros(2, 1, 64, 64))) for _ in range(DRAWS)],
    }
    print(json.dumps(reference))


main()
