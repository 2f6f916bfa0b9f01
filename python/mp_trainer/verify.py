"""Loads what `mp export` wrote with the library that it is for, and compares it with `mp predict`.

    python -m mp_trainer.verify LIBRARY FOLDER REFERENCE

REFERENCE is a directory with images N.png, and in reference.safetensors mp's pixels and outputs for them. The result
goes to check.json there.
"""

import contextlib
import json
import os
import sys
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import torch
from safetensors import safe_open

from ._signatures import read_signature
from .backbones import attach_head, is_backbone, read_head
from .tool import explain
from .transform import Transform

# Differences between outputs, as fractions of the largest one. Rounding in float32 gives about 1e-5.
_WARNING_LIMIT, _ERROR_LIMIT = 1e-3, 1e-2
# The mean difference between preprocessed pixels, in 8-bit levels. Pillow 13 may resize rows first, which gives up to
# 0.35.
_PIXEL_LIMIT = 0.5


class _Unavailable(Exception):
    """The library that would load the model is missing or too old."""


@dataclass
class Check:
    """The content of check.json."""

    library: str = ""
    difference: float = 0.0
    warnings: list[str] = field(default_factory=list)
    skipped: str = ""
    error: str = ""

    def load_library(self, name: str) -> Any:
        try:
            module = import_module(name)
        except Exception as error:
            raise _Unavailable(f"{name} cannot be imported ({explain(error)})") from error
        self.library = f"{name} {module.__version__}"
        return module


class Reference:
    """What `mp predict` computed."""

    def __init__(self, folder: str) -> None:
        with safe_open(os.path.join(folder, "reference.safetensors"), "pt") as file:
            images = json.loads(file.metadata()["mp.images"])
            self.outputs, pixels = file.get_tensor("outputs"), file.get_tensor("pixels")
        self.folder, self.output, self.channels = folder, images.get("output"), images["channels"]
        self.pixels = (pixels.permute(0, 3, 1, 2)[:, : self.channels] / 255).contiguous()
        self.std = torch.tensor(images["std"]).view(-1, 1, 1)
        self.inputs = (self.pixels - torch.tensor(images["mean"]).view(-1, 1, 1)) / self.std

    def compare_outputs(
        self, check: Check, run: Callable[[torch.Tensor], torch.Tensor], *, end_to_end: bool = False
    ) -> None:
        """Runs mp's inputs in batches of two sizes."""
        inputs, want = (self.pixels, scores(self.outputs, self.output)) if end_to_end else (self.inputs, self.outputs)
        got = torch.cat([run(inputs[:1]), run(inputs[1:])]).float()
        if got.shape != want.shape:
            raise ValueError(
                f"{check.library} returns {list(got.shape)} for {len(inputs)} images, and mp {list(want.shape)}"
            )
        difference, scale = float((got - want).abs().max()), max(float(want.abs().max()), 1e-3)
        text = f"the outputs of {check.library} differ from those of mp predict by {difference:.2g}"
        if not difference <= _ERROR_LIMIT * scale:
            raise ValueError(text)
        check.difference = difference
        check.warnings += [text] if difference > _WARNING_LIMIT * scale else []

    def compare_preprocessing(
        self, check: Check, preprocess: Callable[[Any], torch.Tensor], *, end_to_end: bool = False
    ) -> None:
        if find_spec("PIL") is None:
            return
        from PIL import Image

        mode = "L" if self.channels == 1 else "RGB"
        got = torch.stack(
            [
                preprocess(Image.open(os.path.join(self.folder, f"{i}.png")).convert(mode))
                for i in range(len(self.pixels))
            ]
        )
        if got.shape != self.inputs.shape:
            raise ValueError(f"its preprocessing gives {list(got.shape)}, and mp's {list(self.inputs.shape)}")
        error = got - self.pixels if end_to_end else (got - self.inputs) * self.std
        if (levels := 255 * float(error.abs().mean((1, 2, 3)).max())) > _PIXEL_LIMIT:
            check.warnings.append(
                f"the exported preprocessing differs from mp's by {levels:.1f} of 255 levels on average, "
                "so predictions differ too"
            )


def scores(outputs: torch.Tensor, output: str | None) -> torch.Tensor:
    """The probabilities of a classifier; other outputs are unchanged. output is that of mp.images."""
    if output == "sigmoid":
        return outputs.sigmoid()
    return outputs if output else outputs.softmax(1)


@contextlib.contextmanager
def _reported(folder: str) -> Iterator[Check]:
    """Writes the outcome of the block to check.json."""
    check = Check()
    try:
        with torch.no_grad():
            yield check
    except _Unavailable as error:
        check.skipped = str(error)
    except Exception as error:  # noqa: BLE001 - whatever it is, the library cannot use the model
        check.error = explain(error)
    with open(os.path.join(folder, "check.json"), "w", encoding="utf-8") as file:
        json.dump(asdict(check), file)


def check_file(path: str, reference_folder: str, transform: Transform, *, end_to_end: bool) -> None:
    """Checks an ONNX or .pt2 file. transform implements the preprocessing in its metadata."""
    reference = Reference(reference_folder)
    with _reported(reference_folder) as check:
        if path.endswith(".pt2"):
            run = check.load_library("torch").export.load(path).module()
        else:
            session = check.load_library("onnxruntime").InferenceSession(path, providers=["CPUExecutionProvider"])

            def run(images: torch.Tensor) -> torch.Tensor:
                return torch.from_numpy(session.run(None, {"images": images.numpy()})[0])

        reference.compare_outputs(check, run, end_to_end=end_to_end)
        reference.compare_preprocessing(check, transform, end_to_end=end_to_end)


def _check_timm(check: Check, folder: str, reference: Reference) -> None:
    timm = check.load_library("timm")
    if not hasattr(timm.models._hub, "load_model_config_from_path"):
        raise _Unavailable(f"{check.library} cannot load a folder: pip install --upgrade timm")
    net = timm.create_model(f"local-dir:{folder}", pretrained=True).eval()
    reference.compare_outputs(check, net)
    reference.compare_preprocessing(check, timm.data.create_transform(**timm.data.resolve_data_config({}, model=net)))


def _check_transformers(check: Check, folder: str, reference: Reference) -> None:
    transformers = check.load_library("transformers")
    local = {"local_files_only": True, "trust_remote_code": False}
    try:
        if is_backbone(transformers.AutoConfig.from_pretrained(folder, **local)):
            net = transformers.AutoModel.from_pretrained(folder, **local).eval()
            attach_head(net, read_head(folder) or torch.nn.Identity())
        else:
            net = transformers.AutoModelForImageClassification.from_pretrained(folder, **local).eval()
    except ImportError as error:  # a timm_wrapper needs timm too
        raise _Unavailable(explain(error)) from error
    try:
        reference.compare_outputs(check, lambda images: net(images)["logits"])
    except (ValueError, RuntimeError):
        if "interpolate_pos_encoding" not in read_signature(net.forward).parameters:
            raise
        reference.compare_outputs(check, lambda images: net(images, interpolate_pos_encoding=True)["logits"])
        check.warnings.append(f"at {reference.inputs.shape[-1]} px, call this model with interpolate_pos_encoding=True")
    if find_spec("PIL") is not None:
        processor = load_processor(folder, **local)
        reference.compare_preprocessing(check, lambda image: processor([image], return_tensors="pt")["pixel_values"][0])


def load_processor(name: str, **options: Any) -> Any:
    """A model's image processor, in the implementation that resizes with Pillow, as mp does."""
    import transformers

    pillow = {"backend": "pil"} if int(transformers.__version__.partition(".")[0]) >= 5 else {"use_fast": False}
    return transformers.AutoImageProcessor.from_pretrained(name, **pillow, **options)


def check_folder(library: str, folder: str, reference_folder: str) -> None:
    reference = Reference(reference_folder)
    with _reported(reference_folder) as check:
        (_check_timm if library == "timm" else _check_transformers)(check, folder, reference)


if __name__ == "__main__":
    check_folder(*sys.argv[1:])
