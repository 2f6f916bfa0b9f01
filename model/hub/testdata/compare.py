"""Compares mp with timm and transformers, each with its own preprocessing, and mp's exports with mp. Needs mp on PATH.

python compare.py [NAME...] [--photos FOLDER]
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import tempfile

import mp_trainer
import numpy as np
import onnxruntime
import timm
import torch
import transformers
from PIL import Image

MODELS = (
    "timm/resnet18.a1_in1k timm/resnet50.a1_in1k microsoft/resnet-50 google/vit-base-patch16-224 facebook/dinov2-small"
)
failed = []


def photos():
    """JPEG files of three shapes, with detail at several scales.

    None is tall enough for Pillow 13 to squash its rows first.
    """
    random = np.random.default_rng(0)
    for width, height in (640, 427), (401, 500), (2000, 1500):
        layers = [
            np.asarray(Image.fromarray(random.integers(0, 256, (n, n, 3), dtype=np.uint8)).resize((width, height)))
            for n in (4, 20, 150)
        ]
        Image.fromarray(np.mean(layers, 0).astype(np.uint8)).save(f"{width}.jpg", quality=90)
    return "."


def reference(name):
    """The features before the head, and the logits; None without a head."""
    if "timm" in name:
        net = timm.create_model(("local-dir:" if os.path.exists(name) else "hf-hub:") + name, pretrained=True).eval()
        transform = timm.data.create_transform(**timm.data.resolve_data_config({}, model=net))
        features = net.forward_head(net.forward_features(torch.stack([transform(m) for m in images])), pre_logits=True)
        return features, net.get_classifier()(features)
    net = transformers.AutoModelForImageClassification.from_pretrained(name).eval()
    seen = []
    net.classifier.register_forward_pre_hook(lambda _, given: seen.append(given[0].flatten(1)))
    logits = net(
        **transformers.AutoImageProcessor.from_pretrained(name, backend="pil")(images, return_tensors="pt")
    ).logits
    return seen[0], logits if "Classification" in net.config.architectures[0] else None


def check(what, got, want, limit=1e-4):
    error = float(np.abs(np.asarray(got) - np.asarray(want)).max())
    print(f"{what}: {error:.1e}", flush=True)
    failed.extend([] if error < limit else [what])


def check_logits(what, predicted, logits):
    check(
        what,
        np.log([p["probabilities"] for p in predicted]),
        [z.log_softmax(0)[p["labels"]].numpy() for p, z in zip(predicted, logits)],
    )


def check_exports(name, model, **options):
    """Trains briefly and compares every format with mp predict."""
    run = mp_trainer.train("data", model, epochs=1, image_size=56, precision="fp32", name=name, quiet=True, **options)
    predicted, net = mp_trainer.predict(run, files, quiet=True), mp_trainer.load(run)
    x = torch.stack([net.transform(m) for m in images])
    check_logits(f"{name}, mp_trainer.load", predicted, net(x))
    subprocess.check_call(["mp", "export", run["directory"], f"{name}.onnx", "-q"])
    session = onnxruntime.InferenceSession(f"{name}.onnx")
    metadata = {key: json.loads(text) for key, text in session.get_modelmeta().custom_metadata_map.items()}
    assert metadata == {"classes": net.classes, "preprocessing": net.transform.spec}, metadata
    logits = np.concatenate([session.run(["logits"], {"images": part.numpy()})[0] for part in (x[:1], x[1:])])
    check_logits(f"{name}, onnxruntime", predicted, torch.from_numpy(logits))
    if isinstance(model, str) and "/" in model:
        subprocess.check_call(["mp", "export", run["directory"], name, "-q"])
        check_logits(f"{name}, folder", predicted, reference(name)[1])


parser = argparse.ArgumentParser()
parser.add_argument("names", nargs="*")
parser.add_argument("--photos", type=os.path.abspath)
arguments = parser.parse_args()
transformers.logging.disable_progress_bar()
transformers.logging.set_verbosity_error()
with tempfile.TemporaryDirectory() as scratch, torch.no_grad():
    os.chdir(scratch)
    files = sorted(pathlib.Path(arguments.photos or photos()).glob("*.jpg"))
    images = [Image.open(f).convert("RGB") for f in files]
    for name in arguments.names or MODELS.split():
        predicted = mp_trainer.predict(name, files, embeddings="features.npy", quiet=True)
        features, logits = reference(name)
        check(f"{name}, features", np.load("features.npy"), features)
        if logits is not None:
            check_logits(f"{name}, log-probabilities", predicted, logits)
    if not arguments.names:
        subprocess.check_call(
            ["mp", "data", "synth", "data", "--classes", "3", "--train-images", "12", "--val-images", "6", "-q"]
        )
        check_exports("scenenet", "scenenet", fit="pad")
        check_exports("timm-resnet", "timm/resnet18.a1_in1k")
        check_exports("dinov2", "facebook/dinov2-small")
        # An architecture without an embedded graph goes through Python, as a folder and as a module.
        vit = transformers.ViTForImageClassification(
            transformers.ViTConfig(hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16)
        )
        vit.save_pretrained("small")
        transformers.ViTImageProcessor().save_pretrained("small")
        check_logits("small ViT", mp_trainer.predict("small", files, quiet=True), reference("small")[1])
        check_exports("headless", transformers.AutoModel.from_pretrained("small"))
sys.exit(f"too different: {', '.join(failed)}" if failed else 0)
