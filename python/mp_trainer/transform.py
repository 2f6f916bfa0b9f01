"""The preprocessing of mp's evaluation, for Pillow images and arrays of bytes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np
import torch

if TYPE_CHECKING:
    from PIL import Image


class Transform:
    """Maps a Pillow image, or a tensor or array of bytes, to a model's input [channels size size].

    spec has the steps' parameters, for other programs.
    """

    def __init__(self, images: Mapping[str, Any], size: int) -> None:
        """images is a file's mp.images, and size its default size."""
        size, channels = images.get("side", size), images.get("channels", 3)
        mean, std = ([0.485, 0.456, 0.406], [0.229, 0.224, 0.225]) if channels == 3 else ([0.449], [0.226])
        scale, interpolation = images.get("scale", "none"), images.get("interpolation", "bilinear")
        self.spec: dict[str, Any] = {
            "size": size,
            "channels": channels,
            "resize": size if scale == "none" else int(scale),
            "interpolation": "bilinear" if interpolation == "random" else interpolation,
            "mean": images.get("mean", mean),
            "std": images.get("std", std),
            "fit": images.get("fit", "crop"),
        } | {key: images[key] for key in ("preprocessor", "background", "pixel_range", "orientation") if key in images}

    def __call__(self, image: Image.Image | torch.Tensor | np.ndarray) -> torch.Tensor:
        from PIL import Image, ImageOps

        if not isinstance(image, Image.Image):
            image = Image.fromarray(_convert_bytes(image))
        size, short = self.spec["size"], self.spec["resize"]
        fit = self.spec["fit"]
        if self.spec.get("orientation") != "stored":
            image = ImageOps.exif_transpose(image)
        if image.mode.startswith("I"):  # 16 bits
            values = np.array(image).astype(np.int64)
            low, high = map(int, self.spec.get("pixel_range", "0,0").split(","))
            values = ((values.clip(low, high) - low) * 255 + (high - low) // 2) // (high - low) if high else values >> 8
            image = Image.fromarray(values.astype(np.uint8))
        if "background" in self.spec:
            image = Image.alpha_composite(Image.new("RGBA", image.size, self.spec["background"]), image.convert("RGBA"))
        image = image.convert("RGB")
        if fit == "pad":  # a crop beyond the edges is black
            side = max(image.size)
            left, top = (-((side - length) // 2) for length in image.size)
            image = image.crop((left, top, left + side, top + side))
        width, height = (short * length // min(image.size) if fit == "crop" else short for length in image.size)
        # Pillow 13 may choose the other order, which rounds differently
        for step in (width, image.height), (width, height):
            image = image.resize(step, Image.Resampling[self.spec["interpolation"].upper()])
        floor = fit == "crop" and self.spec.get("preprocessor") == "transformers"
        left, top = ((length - size) // 2 if floor else round((length - size) / 2) for length in image.size)
        image = image.crop((left, top, left + size, top + size)).convert("L" if self.spec["channels"] == 1 else "RGB")
        pixels = torch.from_numpy(np.atleast_3d(np.array(image))).permute(2, 0, 1) / 255
        return (pixels - torch.tensor(self.spec["mean"]).view(-1, 1, 1)) / torch.tensor(self.spec["std"]).view(-1, 1, 1)

    def __repr__(self) -> str:
        return f"Transform({self.spec})"


def _convert_bytes(image: object) -> np.ndarray:
    """Returns an image of bytes as [H W] or [H W 3], for Pillow."""
    from ._samples import is_array, to_numpy
    from ._store import move_channels_first

    pixels = move_channels_first(to_numpy(image)) if is_array(image) else None
    if pixels is None or pixels.dtype != np.uint8:
        raise TypeError(
            "the transform takes one Pillow image, or one uint8 tensor or array [C H W] or [H W C] with 1 or 3 "
            "channels: for a batch of values from 0 to 1, use the module of load(run, pixels=True)"
        )
    return pixels[0] if len(pixels) == 1 else pixels.transpose(1, 2, 0)
