"""Writes the networks and images that ratios.py measures with, unless its cache has them. Downloads nothing."""

import fcntl
import json
import pathlib
import runpy
import subprocess
import tempfile
from collections.abc import Callable

import numpy as np
import onnx
import torch
from mp_trainer import export
from PIL import Image
from torch import nn

SIZE, RESIZE, CLASSES = 224, 256, 100
MEAN, STD = [0.485, 0.456, 0.406], [0.229, 0.224, 0.225]


def cached(folder: pathlib.Path, write: Callable[[pathlib.Path], None]) -> pathlib.Path:
    """Returns a folder that write has filled. An interrupted call leaves none."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(folder.name + ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # for --jobs
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=folder.parent) as temporary:
                partial = pathlib.Path(temporary) / folder.name
                partial.mkdir()
                write(partial)
                partial.rename(folder)
    return folder


def write_network(folder: pathlib.Path) -> None:
    """Writes the network that the folder is named after, for mp, PyTorch and onnxruntime."""
    net: nn.Module = runpy.run_path(str(pathlib.Path(__file__).parents[1] / "benchnetworks.py"))["create_network"](
        folder.name, SIZE
    )
    torch.save(net, folder / "module.pt")
    export(net, folder / "model.safetensors", SIZE, mean=MEAN, std=STD, resize=RESIZE, interpolation="bilinear")
    path = folder / "model.onnx"
    torch.onnx.export(
        net.eval(),
        (torch.zeros(1, 3, SIZE, SIZE),),
        path,
        input_names=["images"],
        dynamic_axes={"images": {0: "batch"}},
        dynamo=False,
    )
    model = onnx.load(path)
    onnx.helper.set_model_props(
        model, {"preprocessing": json.dumps({"channels": 3, "mean": MEAN, "std": STD, "size": SIZE, "resize": RESIZE})}
    )
    onnx.save(model, path)


def write_batch(folder: pathlib.Path, count: int) -> None:
    """Writes the files of app/bench/evalsession.go."""
    Image.new("RGB", (SIZE, SIZE)).save(folder / "image.png")
    np.stack([draw_photo(seed, (SIZE, SIZE)) for seed in range(count)]).tofile(folder / "pixels")


def draw_photo(seed: int, size: tuple[int, int]) -> np.ndarray:
    """Returns RGB noise of several scales, which compresses about as well as a photo."""
    random = np.random.default_rng(seed)
    scales = [
        Image.fromarray(random.integers(256, size=(n, n, 3), dtype=np.uint8)).resize(size, Image.Resampling.BILINEAR)
        for n in (3, 30, 400)
    ]
    return np.mean([np.asarray(scale) for scale in scales], axis=0).astype(np.uint8)


def write_photos(folder: pathlib.Path, count: int) -> None:
    """Writes JPEG files of ImageNet's most common size."""
    for seed in range(count):
        Image.fromarray(draw_photo(seed, (500, 375))).save(folder / f"{seed:05}.jpg", quality=95)


def write_packs(folder: pathlib.Path, mp: str) -> None:
    for command in (
        ["synth", str(folder), f"--classes={CLASSES}", "--train-images=512", f"--val-images={CLASSES}"],
        ["pack", str(folder)],
    ):
        subprocess.run([mp, "data", *command, "--quiet"], check=True, stdout=subprocess.DEVNULL)
