"""Compares mp with timm and transformers, each with its own preprocessing, on Hugging Face models.

    python compare.py MP [NAME...] [--photos FOLDER]
"""

import argparse
import json
import pathlib
import subprocess
import sys
import tempfile

import numpy as np
import timm
import torch
import transformers
from PIL import Image

MODELS = "timm/resnet18.a1_in1k timm/resnet50.a1_in1k microsoft/resnet-50 google/vit-base-patch16-224 facebook/dinov2-small"


def photos(folder):
    """JPEG files of three shapes, with detail at several scales."""
    random = np.random.default_rng(0)
    for width, height in (640, 427), (333, 500), (2000, 1500):
        layers = [np.asarray(Image.fromarray(random.integers(0, 256, (n, n, 3), dtype=np.uint8)).resize((width, height))) for n in (4, 20, 150)]
        Image.fromarray(np.mean(layers, 0).astype(np.uint8)).save(f"{folder}/{width}.jpg", quality=90)
    return folder


def reference(name, images):
    """The features before the head, and the logits; None without a head."""
    if name.startswith("timm/"):
        net = timm.create_model(f"hf-hub:{name}", pretrained=True).eval()
        transform = timm.data.create_transform(**timm.data.resolve_data_config({}, model=net))
        features = net.forward_head(net.forward_features(torch.stack([transform(m) for m in images])), pre_logits=True)
        return features, net.get_classifier()(features)
    net = transformers.AutoModelForImageClassification.from_pretrained(name).eval()
    seen = []
    net.classifier.register_forward_pre_hook(lambda _, given: seen.append(given[0].flatten(1)))
    logits = net(**transformers.AutoImageProcessor.from_pretrained(name, backend="pil")(images, return_tensors="pt")).logits
    return seen[0], logits if "Classification" in net.config.architectures[0] else None


parser = argparse.ArgumentParser()
parser.add_argument("mp")
parser.add_argument("names", nargs="*", default=MODELS.split())
parser.add_argument("--photos")
options = parser.parse_args()
worst = 0
with tempfile.TemporaryDirectory() as scratch, torch.no_grad():
    files = sorted(pathlib.Path(options.photos or photos(scratch)).glob("*.jpg"))
    for name in options.names:
        command = [options.mp, "predict", *files, "--model", name, "--embeddings", f"{scratch}/features.npy", "--json", "--quiet"]
        predicted = json.loads(subprocess.check_output(command))["images"]
        features, logits = reference(name, [Image.open(f).convert("RGB") for f in files])
        errors = {"features": float(np.abs(np.load(f"{scratch}/features.npy") - features.numpy()).max())}
        if logits is not None:
            errors["log-probabilities"] = max(float(np.abs(np.log(p["probabilities"]) - z.log_softmax(0)[p["labels"]].numpy()).max()) for p, z in zip(predicted, logits))
        print(name, *(f"{what} differ by {error:.1e}" for what, error in errors.items()), sep="; ", flush=True)
        worst = max(worst, *errors.values())
sys.exit(not worst < 1e-3)
