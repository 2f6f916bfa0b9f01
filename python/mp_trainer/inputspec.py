"""The input specification that export stores: its arguments first, then timm's pretrained_cfg."""

import math
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from torch import nn

from ._export.graph import ExportError
from ._samples import list_decimals

MIN_SIZE, MAX_SIZE = 16, 1024
INTERPOLATIONS = ("nearest", "bilinear", "bicubic")

Values = float | Sequence[float]


@dataclass(frozen=True)
class InputSpec:
    """A network's input. None is unspecified: mp then decides by the data or by its defaults."""

    size: int | None
    channels: int | None
    mean: list[float] | None
    std: list[float] | None
    resize: int | None
    interpolation: str | None
    fit: str | None = None
    preprocessor: str | None = None

    def metadata(self) -> dict[str, Any]:
        """The value of mp.images, for a specification whose channels are known."""
        out: dict[str, Any] = {"side": self.size, "channels": self.channels, "interpolation": self.interpolation}
        out |= {"fit": self.fit, "preprocessor": self.preprocessor}
        out["scale"] = None if self.resize is None else str(self.resize)
        for name, values in ("mean", self.mean), ("std", self.std):
            if values is not None and len(values) not in (1, self.channels):
                raise ExportError(f"{name}={values}: the network takes one channel, so give one number")
            out[name] = None if values is None else values * ((self.channels or 3) // len(values))
        return {key: value for key, value in out.items() if value is not None}


def checked(
    *,
    size: int | None,
    channels: int | None,
    mean: Values | None,
    std: Values | None,
    resize: int | None,
    interpolation: str | None,
) -> InputSpec:
    """The arguments of export as a specification. It raises ExportError for impossible ones."""
    if size is not None and not (isinstance(size, int) and MIN_SIZE <= size <= MAX_SIZE):
        raise ExportError(f"size={size}: give the size of the square input in pixels, {MIN_SIZE} to {MAX_SIZE}")
    if channels not in (None, 1, 3):
        raise ExportError(f"channels={channels}: choose 1 or 3")
    if resize is not None and not (isinstance(resize, int) and size is not None and size <= resize <= MAX_SIZE):
        raise ExportError(
            f"resize={resize}: give size too, and a short side before the centre crop from size to {MAX_SIZE} pixels"
        )
    if interpolation not in (None, *INTERPOLATIONS):
        raise ExportError(f"interpolation={interpolation!r}: choose {', '.join(INTERPOLATIONS)}")
    if (mean is None) != (std is None):
        raise ExportError("give both mean and std; mean=0, std=1 is for a network that takes pixel values from 0 to 1")
    return InputSpec(size, channels, _values("mean", mean, 0), _values("std", std, 1e-6), resize, interpolation)


def _values(name: str, given: Any, least: float) -> list[float] | None:
    if given is None:
        return None
    if hasattr(given, "tolist"):  # a tensor or array
        given = list_decimals(given)
    values = [float(given)] if isinstance(given, (int, float)) else [float(v) for v in given]
    if len(values) not in (1, 3) or not all(least <= v <= 1 for v in values):
        raise ExportError(
            f"{name}={given}: give one number or one per channel, for pixel values from 0 to 1 (divide by 255); "
            "std must be above 0"
        )
    return values


def pretrained_cfg(net: Any) -> Mapping[str, Any]:
    """timm's pretrained_cfg, or the same for a transformers model, from the image processor that was
    published with it. A module from load has its own preprocessing.
    """
    from .exported import Exported

    while isinstance(net, nn.DataParallel) or hasattr(net, "_orig_mod"):  # the latter is torch.compile's
        net = net.module if isinstance(net, nn.DataParallel) else net._orig_mod
    if isinstance(net, Exported):
        return _convert_transform(net.transform.spec)
    found = getattr(net, "pretrained_cfg", None) or getattr(net, "default_cfg", None)
    if found:
        return _with_built_size(found if isinstance(found, Mapping) else vars(found), net)
    if found := getattr(net, "preprocess_cfg", None):  # a vision tower of open_clip
        shape = found["size"] if isinstance(found["size"], Sequence) else [found["size"]] * 2
        fit = {"squash": "squash", "longest": "pad"}.get(found["resize_mode"])
        return {"input_size": shape, "fit": fit} | {key: found[key] for key in ("mean", "std", "interpolation")}
    if not hasattr(net, "name_or_path"):
        return {}
    from .verify import load_processor

    try:
        processor = load_processor(net.name_or_path, trust_remote_code=False)
        p = processor.to_dict()
    except (OSError, ValueError, ImportError) as error:
        if net.name_or_path:
            warnings.warn(
                f"cannot read the image processor of {net.name_or_path}, so give size, mean and std: {error}",
                stacklevel=5,
            )
        size = getattr(getattr(net, "config", None), "image_size", None)
        return {"input_size": [size, size]} if isinstance(size, int) else {}
    if "data_config" in p:  # a timm_wrapper
        return dict(p["data_config"])
    short = p["size"].get("shortest_edge") or p["size"]["height"]
    size = p["crop_size"]["height"] if p.get("do_center_crop") else short
    crop = p["crop_pct"] if p.get("crop_pct") and short < 384 else size / (short + 0.5)  # rounded down again
    squash = "height" in p["size"] or p.get("crop_pct") and short >= 384
    cfg = {
        "input_size": [size, size],
        "crop_pct": crop,
        "crop_mode": "squash" if squash else "center",
        "mean": [0],
        "std": [1],
    }
    cfg["preprocessor"] = "transformers"
    cfg["interpolation"] = {0: "nearest", 2: "bilinear", 3: "bicubic"}.get(p["resample"], "bicubic")
    cfg |= {"mean": _listed(p["image_mean"]), "std": _listed(p["image_std"])} if p.get("do_normalize") else {}
    if not _matches_processor(cfg, processor):
        steps = ", ".join(f"{key}={value}" for key, value in cfg.items() if key != "preprocessor")
        warnings.warn(
            f"{type(processor).__name__} has steps that mp's preprocessing ({steps}) lacks: "
            "give size, resize, mean and std",
            stacklevel=4,
        )
    return cfg


def _with_built_size(cfg: Mapping[str, Any], net: Any) -> Mapping[str, Any]:
    """timm keeps the published input in pretrained_cfg, even if a transformer was built with another img_size=."""
    if not cfg.get("fixed_input_size"):
        return cfg
    size = next((layer.img_size for layer in net.modules() if hasattr(layer, "img_size")), None)
    if isinstance(size, int):
        size = size, size
    if not isinstance(size, (tuple, list)) or list(size) == list(cfg.get("input_size") or size)[-2:]:
        return cfg
    return {**cfg, "input_size": list(size), "crop_pct": 1, "interpolation": None}


def _convert_transform(spec: Mapping[str, Any]) -> dict[str, Any]:
    cfg = {key: spec[key] for key in ("mean", "std", "interpolation", "preprocessor") if key in spec}
    cfg |= {"input_size": [spec["size"]] * 2, "crop_pct": spec["size"] / (spec["resize"] + 0.5)}  # rounded down again
    return cfg | ({} if spec["fit"] == "crop" else {"fit": spec["fit"]})


def _listed(values: Values) -> list[float]:
    return [values] if isinstance(values, (int, float)) else list(values)


def _matches_processor(cfg: Mapping[str, Any], processor: Any) -> bool:
    """Whether both give the same input for a test image, within one of 255 levels on average.

    This covers any key of any processor.
    """
    import torch
    from PIL import Image

    from .transform import Transform

    size = cfg["input_size"][0]
    noise = torch.randint(256, (24, 32, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    image = Image.fromarray(noise.numpy()).resize((2 * size, size * 3 // 2))
    images = {
        "side": size,
        "scale": math.floor(size / cfg["crop_pct"]),
        "fit": "squash" if cfg["crop_mode"] == "squash" else "crop",
    }
    ours = Transform(images | {key: cfg[key] for key in ("mean", "std", "interpolation", "preprocessor")}, size)(image)
    theirs = processor([image], return_tensors="pt")["pixel_values"][0]
    std = torch.tensor(cfg["std"]).view(-1, 1, 1)
    return ours.shape == theirs.shape and float(((ours - theirs) * std).abs().mean()) < 1 / 255


def with_pretrained_cfg(spec: InputSpec, cfg: Mapping[str, Any]) -> InputSpec:
    """Fills what spec leaves out from a pretrained_cfg. Its crop ratio and interpolation apply to its own size only."""
    size, resize, interpolation, mean, std = spec.size, spec.resize, spec.interpolation, spec.mean, spec.std
    if cfg.get("input_size"):
        height, width = cfg["input_size"][-2:]
        if size is None and height != width:
            raise ExportError(f"pretrained_cfg has an input of {height}x{width} pixels, and mp's are square: give size")
        size = size or int(height)
        if size == height:
            if resize is None and cfg.get("crop_mode", "center") not in (None, "center", "squash"):
                raise ExportError(
                    f"pretrained_cfg has crop_mode={cfg['crop_mode']!r}, and mp crops the centre: "
                    "give size and resize to accept that"
                )
            resize = resize or min(max(math.floor(size / (cfg.get("crop_pct") or 1)), size), MAX_SIZE)
            interpolation = interpolation or cfg.get("interpolation")
    if mean is None and cfg.get("mean") is not None and cfg.get("std") is not None:
        mean, std = list(cfg["mean"]), list(cfg["std"])
        if spec.channels == 1:
            mean, std = [round(sum(mean) / len(mean), 6)], [round(sum(std) / len(std), 6)]
    spec = checked(
        size=size,
        channels=spec.channels,
        mean=mean,
        std=std,
        resize=None if resize == size else resize,
        interpolation=interpolation,
    )
    return replace(
        spec, fit="squash" if cfg.get("crop_mode") == "squash" else cfg.get("fit"), preprocessor=cfg.get("preprocessor")
    )
