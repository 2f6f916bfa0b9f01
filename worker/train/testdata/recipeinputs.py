"""Compares mp's batches with each recipe's pipeline in torchvision or timm, for recipeinputs_test.go.

A pipeline runs twice. `draw` uses the library's random numbers, for the distributions. `replay` takes its settings from
the same transforms, but draws from a copy of mp's random streams, for the pixels. Images are tensors [3 S S] from 0 to
1.
"""

import base64
import functools
import io
import json
import math
import random
import sys
from dataclasses import dataclass
from typing import Any
from unittest import mock

import numpy as np
import torch
from PIL import Image
from timm.data import auto_augment, create_transform, mixup
from torchvision import transforms
from torchvision.transforms import functional

SIZE, BATCH, SEED, REPLAYED = 32, 2, 5, 128
AUGMENT, RENDER, CROP, COLOR, ERASE = 2, 7, 9, 10, 11  # the purposes of data/rand.go
ADJUSTMENTS = [functional.adjust_brightness, functional.adjust_contrast, functional.adjust_saturation]
OPERATIONS = [
    "Invert", "ShearX", "ShearY", "TranslateXRel", "TranslateYRel", "Rotate", "BrightnessIncreasing",
    "ContrastIncreasing", "ColorIncreasing", "SharpnessIncreasing", "PosterizeIncreasing", "SolarizeIncreasing",
    "AutoContrast", "Equalize", "SolarizeAdd",
]  # fmt: skip


def mix_bits(z: int) -> int:
    z %= 2**64
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    z = (z ^ z >> 27) * 0x94D049BB133111EB % 2**64
    return z ^ z >> 31


class Stream:
    """data.Rand for a sample of the first epoch."""

    def __init__(self, sample: int, purpose: int) -> None:
        self.state, other = 4, 0x6A09E667F3BCC909
        for key in (SEED, 0, sample, purpose):
            self.state = mix_bits(self.state + key + 0x9E3779B97F4A7C15)
            other = mix_bits(other ^ key << 32 ^ self.state)
        self.gamma = mix_bits(other) | 1
        if (self.gamma ^ self.gamma >> 1).bit_count() < 24:
            self.gamma ^= 0xAAAAAAAAAAAAAAAA

    def draw_bits(self) -> int:
        self.state += self.gamma
        return mix_bits(self.state)

    def uniform(self, low: float, high: float) -> float:
        return low + (high - low) * (self.draw_bits() >> 11) / 2**53

    def randrange(self, n: int) -> int:
        return self.draw_bits() * n >> 64

    def gauss(self, mean: float, std: float) -> float:
        while True:
            x, y = self.uniform(-1, 1), self.uniform(-1, 1)
            if 0 < (q := x * x + y * y) < 1:
                return mean + std * x * math.sqrt(-2 * math.log(q) / q)

    def draw_box(
        self, size: tuple[int, int], scale: tuple[float, float], max_ratio: float, margin: int = 0
    ) -> tuple[int, int, int, int]:
        """Returns left, top, width and height."""
        while True:
            area = size[0] * size[1] * self.uniform(*scale)
            ratio = max_ratio ** (int(f"{self.draw_bits() % 2**24:024b}"[::-1], 2) / 2**23 - 1)
            w, h = round(math.sqrt(area * ratio)), round(math.sqrt(area / ratio))
            if w + margin <= size[0] and h + margin <= size[1]:
                return self.randrange(size[0] - w + 1), self.randrange(size[1] - h + 1), w, h


def replay_flip(image: Image.Image, stream: Stream | random.Random) -> Image.Image:
    return functional.hflip(image) if stream.uniform(0, 1) < 0.5 else image


def replay_crop(image: Image.Image, sample: int, crop: Any) -> Image.Image:
    left, top, width, height = Stream(sample, CROP).draw_box(image.size, crop.scale, crop.ratio[1])
    # Two calls resize the columns first, as one does before Pillow 13.
    columns = functional.resized_crop(image, top, left, height, width, [height, SIZE], crop.interpolation)
    return functional.resize(columns, [SIZE, SIZE], crop.interpolation)


class Pipeline:
    levels, fraction = 0.01, 1.0  # this fraction of the values is within so many levels of 255
    mix: mixup.Mixup | None = None

    def draw(self, image: Image.Image) -> torch.Tensor:
        raise NotImplementedError

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        raise NotImplementedError


@dataclass(frozen=True)
class PadCrop(Pipeline):
    pad: int
    mode: str = "constant"

    def draw(self, image: Image.Image) -> torch.Tensor:
        return functional.to_tensor(
            transforms.RandomHorizontalFlip()(transforms.RandomCrop(SIZE, self.pad, padding_mode=self.mode)(image))
        )

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        stream = Stream(sample, AUGMENT)
        left, top = (stream.randrange(2 * self.pad + 1) if self.pad else 0 for _ in range(2))
        padded = functional.pad(replay_flip(image, stream), self.pad, padding_mode=self.mode)
        return functional.to_tensor(functional.crop(padded, top, left, SIZE, SIZE))


class Unchanged(Pipeline):
    def draw(self, image: Image.Image) -> torch.Tensor:
        return functional.to_tensor(image)

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        return self.draw(image)


class Best(Pipeline):
    levels = 1.0  # mp rounds the mean gray and the result
    crop, jitter = transforms.RandomResizedCrop(SIZE, (0.35, 1)), transforms.ColorJitter(0.2, 0.2, 0.2)

    def draw(self, image: Image.Image) -> torch.Tensor:
        return self.jitter(functional.to_tensor(transforms.RandomHorizontalFlip()(self.crop(image))))

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        stream = Stream(sample, AUGMENT)
        x = functional.to_tensor(replay_flip(replay_crop(image, sample, self.crop), stream))
        for adjust in ADJUSTMENTS:
            x = adjust(x, stream.uniform(*self.jitter.brightness))
        return x


class Course(Pipeline):
    """The course has transforms of its own, which this rebuilds from torchvision's functions."""

    levels, fraction = 4, 0.99  # mp interpolates once, by a random method

    def draw(self, image: Image.Image) -> torch.Tensor:
        return self.apply(image, random.Random(random.random()))

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        return self.apply(image, Stream(sample, AUGMENT))

    def apply(self, image: Image.Image, stream: Stream | random.Random) -> torch.Tensor:
        image = replay_flip(functional.resize(image, 144), stream)
        gains = [stream.uniform(0.85, 1.15) for _ in range(3)]
        image = image.point(np.outer(gains, np.arange(256)).clip(0, 255).astype(int).ravel().tolist())
        side = image.width
        if abs(degrees := stream.uniform(-15, 15)) > 1:
            side = int(side / (math.cos(math.radians(degrees)) + abs(math.sin(math.radians(degrees)))))
            margin = (image.width - side) // 2
            image = functional.crop(
                functional.rotate(image, degrees, transforms.InterpolationMode.BILINEAR), margin, margin, side, side
            )
        while True:
            area, ratio = side * side * stream.uniform(0.25, 1), stream.uniform(0.8, 1.2)
            w, h = round(math.sqrt(area * ratio)), round(math.sqrt(area / ratio))
            if stream.uniform(0, 1) < 0.5:
                w, h = h, w
            if max(w, h) <= side:
                left, top = stream.randrange(side - w + 1), stream.randrange(side - h + 1)
                return functional.resized_crop(
                    functional.to_tensor(image), top, left, h, w, [SIZE, SIZE], antialias=False
                )


class Salman(Pipeline):
    levels = 0.51  # mp rounds the lighting noise
    crop, jitter = transforms.RandomResizedCrop(SIZE), transforms.ColorJitter(0.1, 0.1, 0.1)

    def add_lighting(self, image: Image.Image, normal: torch.Tensor) -> torch.Tensor:
        vectors = torch.tensor([[-0.5675, 0.7192, 0.4009], [-0.5808, -0.0045, -0.8140], [-0.5836, -0.6948, 0.4203]])
        return functional.to_tensor(image) + (vectors @ (0.05 * normal * torch.tensor([0.2175, 0.0188, 0.0045]))).view(
            3, 1, 1
        )

    def draw(self, image: Image.Image) -> torch.Tensor:
        return self.add_lighting(self.jitter(transforms.RandomHorizontalFlip()(self.crop(image))), torch.randn(3))

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        image = replay_flip(replay_crop(image, sample, self.crop), Stream(sample, AUGMENT))
        stream, order = Stream(sample, COLOR), list(ADJUSTMENTS)
        for i in range(3):
            k = i + stream.randrange(3 - i)
            order[i], order[k] = order[k], order[i]
            image = order[i](image, stream.uniform(*self.jitter.brightness))
        return self.add_lighting(image, torch.tensor([stream.gauss(0, 1) for _ in range(3)]))


class Singh(Pipeline):
    levels, fraction = 2.5, 0.97  # the edges of RandAugment's geometric operations differ
    transform = create_transform(
        SIZE,
        is_training=True,
        auto_augment="rand-m9-mstd0.5-inc1",
        interpolation="bicubic",
        re_prob=0.25,
        re_mode="pixel",
    )
    mix = mixup.Mixup(0.8, 1.0)

    def draw(self, image: Image.Image) -> torch.Tensor:
        return denormalize(self.transform(image), IMAGENET).clamp(0, 1)  # mp clips the noise of erasing

    def replay(self, image: Image.Image, sample: int) -> torch.Tensor:
        crop, _, augment, _, _, erasing = self.transform.transforms
        image = replay_flip(replay_crop(image, sample, crop), Stream(sample, AUGMENT))
        stream, by_name = Stream(sample, RENDER), {op.name: op for op in augment.ops}
        for _ in range(augment.num_layers):
            op = by_name[OPERATIONS[stream.randrange(len(by_name))]]
            if stream.uniform(0, 1) < op.prob:
                magnitude, sign = min(stream.gauss(op.magnitude, op.magnitude_std), 10), stream.uniform(-1, 1)
                with mock.patch.object(auto_augment, "_randomly_negate", lambda v, sign=sign: math.copysign(v, sign)):
                    image = op.aug_fn(image, *(op.level_fn(magnitude, op.hparams) if op.level_fn else ()), **op.kwargs)
        stream, x = Stream(sample, ERASE), functional.to_tensor(image)
        if stream.uniform(0, 1) < erasing.probability:
            left, top, w, h = stream.draw_box(
                image.size, (erasing.min_area, erasing.max_area), math.exp(erasing.log_aspect_ratio[1]), margin=1
            )
            x[:, top : top + h, left : left + w] = math.nan  # noise is compared only in distribution
        return x


Normalization = tuple[list[float], list[float]]
IMAGENET = [0.485, 0.456, 0.406], [0.229, 0.224, 0.225]
CIFAR = [0.4914, 0.4822, 0.4465], [0.2471, 0.2435, 0.2616]
RAW = [0.0], [1.0]
BEST = Best()
RECIPES: dict[str, tuple[Pipeline, Normalization]] = {
    "course": (Course(), IMAGENET),
    "fast": (PadCrop(2, "edge"), IMAGENET),
    "best": (BEST, IMAGENET),
    "robust": (BEST, IMAGENET),
    "robust32": (PadCrop(1, "reflect"), IMAGENET),
    "finetune": (BEST, IMAGENET),
    "awp2020": (PadCrop(4, "reflect"), CIFAR),
    "cohen2019": (PadCrop(4), (CIFAR[0], [0.2023, 0.1994, 0.2010])),
    "fare": (Unchanged(), IMAGENET),
    "madry2018": (PadCrop(2), CIFAR),
    "mart2020": (PadCrop(4), RAW),
    "nfgsm2022": (PadCrop(4), CIFAR),
    "rice2020": (PadCrop(4, "reflect"), CIFAR),
    "salman2020": (Salman(), IMAGENET),
    "singh2023": (Singh(), IMAGENET),
    "tecoa": (Unchanged(), IMAGENET),
    "trades2019": (PadCrop(4), RAW),
    "wang2023": (PadCrop(4), CIFAR),
    "wong2020": (PadCrop(4), CIFAR),
}
NOISE = {"cohen2019": 0.25}


def denormalize(x: torch.Tensor, normalization: Normalization) -> torch.Tensor:
    mean, std = (torch.tensor(values).view(-1, 1, 1) for values in normalization)
    return x * std + mean


def compute_statistics(images: torch.Tensor, targets: list[float]) -> list[np.ndarray]:
    """Returns samples of the targets, and of each channel's mean, deviation and slopes."""
    x, half = (255 * images).round().double(), SIZE // 2
    moments = [
        x,
        (x - x.mean((2, 3), keepdim=True)).abs(),
        x[:, :, :half] - x[:, :, half:],
        x[..., :half] - x[..., half:],
    ]
    return [np.array(targets).round(2), *torch.cat([m.mean((2, 3)) for m in moments], 1).T.numpy().round()]


def measure_distance(a: np.ndarray, b: np.ndarray) -> float:
    """Returns the scaled Kolmogorov-Smirnov statistic, which exceeds 2.3 with a probability of 5e-5."""
    values = np.concatenate([a, b])
    return float(
        np.abs(np.searchsorted(np.sort(a), values) - np.searchsorted(np.sort(b), values)).max() / math.sqrt(len(values))
    )


@functools.cache
def run_pipeline(pipeline: Pipeline, source: str, count: int) -> tuple[torch.Tensor, list[np.ndarray]]:
    """Returns the replayed images before mixing, and the statistics of the drawn ones."""
    random.seed(0)
    np.random.seed(0)
    torch.manual_seed(0)
    image = Image.open(io.BytesIO(base64.b64decode(source))).convert("RGB")
    drawn = torch.stack([pipeline.draw(image) for _ in range(count)])
    targets = [pipeline.mix._mix_batch(batch) if pipeline.mix else 1.0 for batch in drawn.split(BATCH)]
    return torch.stack([pipeline.replay(image, sample) for sample in range(REPLAYED)]), compute_statistics(
        drawn, targets
    )


def replay_mixing(images: torch.Tensor, mix: mixup.Mixup, draws: list[dict[str, Any]]) -> torch.Tensor:
    images = images.clone()
    for batch, draw in zip(images.split(BATCH), draws, strict=False):
        box = [draw["box"][side] for side in ("Y0", "Y1", "X0", "X1")]
        with (
            mock.patch.object(mix, "_params_per_batch", return_value=(draw["target"], draw["cut"])),
            mock.patch.object(mixup, "rand_bbox", return_value=box),
        ):
            assert abs(mix._mix_batch(batch) - draw["target"]) < 1e-5
    return images


def compare(ours: dict[str, Any]) -> dict[str, str]:
    pipeline, normalization = RECIPES[ours["recipe"]]
    images = denormalize(
        torch.from_numpy(np.fromfile(ours["images"], np.float32)).view(-1, 3, SIZE, SIZE), normalization
    )
    replayed, statistics = run_pipeline(pipeline, ours["source"], len(images))
    if pipeline.mix:
        replayed = replay_mixing(replayed, pipeline.mix, ours["mixes"])
    levels = np.quantile(255 * (images[:REPLAYED] - replayed)[~replayed.isnan()].abs().numpy(), pipeline.fraction)
    distance = max(
        map(measure_distance, compute_statistics(images, [draw["target"] for draw in ours["mixes"]]), statistics)
    )
    passes = {
        "pixels": levels <= pipeline.levels,
        "distribution": distance <= 2.3,
        "noise": ours["noise"] == NOISE.get(ours["recipe"], 0),
    }
    return {
        "failures": " ".join(name for name, passed in passes.items() if not passed),
        "measured": f"{pipeline.fraction:.0%} of the values within {levels:.2f} levels; "
        f"distance of the distributions {distance:.2f}",
    }


torch.set_num_threads(1)
print(json.dumps({name: compare(ours) for name, ours in json.load(sys.stdin).items()}))
