"""Draws the cases of the differential test, and writes their images."""

import random
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from PIL import Image

SHAPES = ["28", "32", "64", "128", "224", "non-square"]
IMAGENET = ([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])


@dataclass
class Case:
    number: int
    shape: str  # of the files: a side, or non-square of varying sizes
    gray_files: bool
    suffix: str
    layout: str  # folders, lists or unsplit
    classes: int
    model: str
    exported: bool
    channels: int
    model_size: int | None  # given to export
    image_size: int | None  # --image-size
    val_size: int | None  # --val-size
    crop_pct: float  # below 1: resize, then crop
    interpolation: str
    normalization: tuple[list[float], list[float]] | None
    in_file: bool  # crop, interpolation and normalisation come from the exported file instead of flags
    channels_last: bool
    store: str
    workers: int
    adversarial: bool
    resume: bool


def draw(seed, number):
    r = random.Random(f"{seed}/{number}")
    shape = SHAPES[number % len(SHAPES)]  # any six cases in a row have every shape
    model = r.choice(["simplenet", "scenenet", "resnet18", "pooled", "pooled", "flat", "wide", "log_softmax"])
    exported = model not in ("simplenet", "scenenet", "resnet18")
    channels = r.choice([1, 3]) if exported else 3
    fixed = model in ("flat", "wide")
    model_size = r.choice([16, 28, 32, 40]) if fixed or exported and r.random() < 0.4 else None
    image_size = r.choice([24, 32, 48]) if not fixed and r.random() < 0.3 else None
    val_size = r.choice([20, 32, 56]) if not fixed and r.random() < 0.25 else None
    normalization = r.choice(
        [
            None,
            ([0.0] * channels, [1.0] * channels),
            tuple([round(r.uniform(0.2, 0.6), 3) for _ in range(channels)] for _ in "ms"),
        ]
    )
    return Case(
        number=number,
        shape=shape,
        gray_files=r.random() < 0.35,
        suffix=r.choice([".png", ".png", ".jpg", ".bmp"]),
        layout=r.choice(["folders", "lists", "unsplit"]),
        classes=r.choice([2, 3, 6]),
        model=model,
        exported=exported,
        channels=channels,
        model_size=model_size,
        image_size=image_size,
        val_size=val_size,
        crop_pct=r.choice([1, 1, 0.875])
        if (val_size or image_size or model_size or shape) not in ("128", "non-square")
        else 1,
        interpolation=r.choice(["bilinear", "bilinear", "bicubic", "nearest"]),
        normalization=normalization,
        in_file=model_size is not None and not image_size and not val_size and r.random() < 0.7,
        channels_last=r.random() < 0.5,
        store=r.choice(["auto", "auto", "jpeg"]),
        workers=r.choice([1, 1, 2]),
        adversarial=r.random() < 0.25,
        resume=r.random() < 0.4,
    )


def picture(case, label, rng):
    """Stripes whose direction is the class, in noise: any further resampling or shift changes many pixels."""
    if case.shape == "non-square":
        width, height = rng.permutation([rng.integers(130, 160), rng.integers(161, 230)])
    else:
        width = height = int(case.shape)
    y, x = np.mgrid[:height, :width] / min(width, height)
    angle = np.pi * label / case.classes
    stripes = np.sin(25 * (x * np.cos(angle) + y * np.sin(angle)) + rng.uniform(0, 6))
    pixels = rng.uniform(70, 180, 3) + 60 * stripes[..., None] + rng.normal(0, 35, (height, width, 3))
    image = Image.fromarray(pixels.clip(0, 255).astype(np.uint8))
    return image.convert("L") if case.gray_files else image


def write_images(case, root: Path):
    """Returns the label of every file that may be used for validation. File names are unique."""
    rng = np.random.default_rng(case.number)
    candidates = {}
    for split, count in ("train", 24), ("val", 12):
        lines = ["image,label"]
        for i in range(count):
            label = i % case.classes
            folder = {"folders": f"{split}/class{label}", "lists": "images", "unsplit": f"class{label}"}[case.layout]
            # With equal numbers, two similar patterns could rightly be taken for copies of one image.
            number = i + (50 if split == "val" else 0)
            path = root / folder / f"{split}{number:02}{case.suffix}"
            path.parent.mkdir(parents=True, exist_ok=True)
            picture(case, label, rng).save(path)
            lines.append(f"{folder}/{path.name},class{label}")
            if split == "val" or case.layout == "unsplit":
                candidates[path] = label
        if case.layout == "lists":
            (root / f"{split}.csv").write_text("\n".join(lines) + "\n")
    return candidates
