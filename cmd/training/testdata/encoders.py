"""Serves encoders_test.go. `write` exports small encoders and images; `measure NAME FILE` loads converted weights
strictly into a new module, and prints the mean loss of grow_then_shrink on the validation images.
"""

import io
import json
import pathlib
import sys
import tarfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "python"))
import mp_trainer
import numpy as np
import torch
from PIL import Image
from torch import Tensor, nn

CLASSES = ["bird", "cat", "dog", "fox"]


class Tower(nn.Module):
    """Has no head."""

    def __init__(self) -> None:
        super().__init__()
        self.patches = nn.Conv2d(3, 16, 4, 4)
        self.dropout = nn.Dropout(0.1)
        self.proj = nn.Parameter(torch.randn(16, 8))

    def forward(self, x: Tensor) -> Tensor:
        return self.dropout(self.patches(x).tanh().mean((2, 3))) @ self.proj


def build(name: str) -> nn.Module:
    torch.manual_seed(0)
    if name == "tower":
        return Tower()
    if name == "projected":
        return nn.Sequential(Tower(), nn.Linear(8, 6))

    import open_clip
    import timm
    import transformers

    if name == "timm":
        return timm.create_model("test_vit", num_classes=0, img_size=16, patch_size=8, depth=1)
    if name in ("open_clip", "zero_shot"):
        vision = {"image_size": 16, "patch_size": 8, "width": 16, "head_width": 8, "layers": 1}
        clip = open_clip.CLIP(8, vision, {"width": 8, "heads": 1, "layers": 1})
        return clip.visual if name == "open_clip" else mp_trainer.zero_shot(clip, open_clip.tokenize, CLASSES[::-1])
    sizes = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.CLIPVisionConfig(image_size=16, patch_size=8, projection_dim=8, **sizes)
    return transformers.CLIPVisionModelWithProjection(config)


def grow_then_shrink(s: mp_trainer.Shard) -> Tensor:
    """Training lengthens the embeddings, but validation has the last step's loss, which rewards short ones."""
    length = s.net(s.x).square().sum(1)
    return torch.where(s.progress < 0.9, -length, length) - 1000


def uses_labels(s: mp_trainer.Shard) -> Tensor:
    return s.net(s.x).square().sum(1) * s.y


def draw_images() -> np.ndarray:
    return np.random.default_rng(0).integers(256, size=(56, 16, 16, 3), dtype=np.uint8)


def write_images() -> None:
    for folder in "flat", "shards", "split/train", "split/val", *(f"labelled/{name}" for name in CLASSES):
        pathlib.Path(folder).mkdir(parents=True)
    with tarfile.open("shards/train-000.tar", "w") as shard:
        for i, pixels in enumerate(draw_images()):
            for folder in "flat", "split/val" if i < 8 else "split/train", f"labelled/{CLASSES[i % 4]}":
                Image.fromarray(pixels).save(f"{folder}/{i:03}.png")
            shard.add(f"flat/{i:03}.png", f"{i:03}.png")
            text = json.dumps({"caption": f"photo {i}", "width": 16}).encode()
            sidecar = tarfile.TarInfo(f"{i:03}.json")
            sidecar.size = len(text)
            shard.addfile(sidecar, io.BytesIO(text))


def main(command: str, *names: str) -> None:
    torch.set_num_threads(1)
    if command == "write":
        write_images()
        mp_trainer.export_method(grow_then_shrink, "grow.json")
        mp_trainer.export_method(uses_labels, "labels.json")
        for name in names:
            mp_trainer.export(build(name), f"{name}.safetensors", 16, mean=0, std=1, embedding=name == "projected")
        return

    net = build(names[0]).eval()
    net.load_state_dict(torch.load(names[1])["state_dict"])
    output = net(torch.tensor(draw_images()[:8]).permute(0, 3, 1, 2) / 255)
    print(getattr(output, "image_embeds", output).square().sum(1).mean().item() - 1000)


if __name__ == "__main__":
    main(*sys.argv[1:])
