"""Writes synthetic JPEGs, and what Pillow, OpenCV and PyTorch compute from them.

Needs torch, safetensors, pillow, "numpy<2" and opencv-python-headless==4.6.0.66. OpenCV 5 selects other nearest
neighbours.

pixels.json         SHA-256 of the images [N H W 3], decoded and after each resize to 144 and centre crop to 128
network.safetensors results of SimpleNet with the seeded weights of model/testdata/generate.py, computed in float64
scheduled.pth.tar   a checkpoint in the MiniPlaces course's layout, after one step of a learning rate schedule
"""

import hashlib
import json
import sys
from pathlib import Path

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from PIL import Image
from safetensors.torch import save_file

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "model/testdata"))
from generate import SimpleNet, start_value, u

HERE = Path(__file__).parent
SIZE = 128
CORNER = 32  # gradients and attacks use a corner of each image, which keeps the file small
MEAN, STD = np.array([0.485, 0.456, 0.406]), np.array([0.229, 0.224, 0.225])
INTERPOLATIONS = {"nearest": cv2.INTER_NEAREST_EXACT, "bilinear": cv2.INTER_LINEAR, "bicubic": cv2.INTER_CUBIC}


def write_jpeg(subsampling):
    """Returns the decoded pixels. The blocks have saturated edges, and the noise prevents ties in max pooling."""
    name = subsampling.replace(":", "") + ".jpg"
    blocks = u(name + "/blocks", 10 * 10 * 3).reshape(10, 10, 3).repeat(13, 0).repeat(13, 1)[:SIZE, :SIZE]
    noise = u(name, SIZE * SIZE * 3).reshape(SIZE, SIZE, 3)
    pixels = (128 + 120 * blocks + 30 * noise).clip(0, 255).astype(np.uint8)
    Image.fromarray(pixels).save(HERE / name, quality=80, subsampling=subsampling)
    return np.asarray(Image.open(HERE / name))


def normalize(pixels):
    return torch.from_numpy((pixels / 255 - MEAN) / STD).permute(0, 3, 1, 2)


def compute_gradient(net, z, labels):
    z = z.detach().requires_grad_()
    return torch.autograd.grad(F.cross_entropy(net(z), labels, reduction="sum"), z)[0]


def attack(net, clean, fixed_label):
    z = clean
    for _ in range(10):
        labels = net(clean if fixed_label else z).argmin(1)
        z = (z - 0.01 * compute_gradient(net, z, labels).sign()).clamp(clean - 0.1, clean + 0.1)
    return z


def write_network_results(variants):
    net = SimpleNet()
    net.load_state_dict({name: start_value(name, tuple(t.shape)) for name, t in net.state_dict().items()})
    net.double().requires_grad_(False)
    results = {"logits." + name: net(normalize(pixels)) for name, pixels in variants.items()}
    results["logits.mirrored"] = net(normalize(variants["decoded"]).flip(3))
    z = normalize(variants["decoded"][:, :CORNER, :CORNER])
    results["gradient"] = compute_gradient(net, z, torch.tensor([11, 48]))
    results["saliency"] = results["gradient"].abs().amax(1)
    results["course"], results["course.fixed"] = attack(net, z, False), attack(net, z, True)
    assert not torch.equal(results["course"], results["course.fixed"]), (
        "the least confident class must change during the attack"
    )
    save_file({name: t.float().contiguous() for name, t in results.items()}, HERE / "network.safetensors")


def write_checkpoint():
    torch.manual_seed(0)
    net = torch.nn.Sequential(torch.nn.Linear(3, 2))
    optimizer = torch.optim.SGD(net.parameters(), lr=0.1, momentum=0.9, weight_decay=1e-4)
    schedule = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)
    net(torch.ones(3)).sum().backward()
    optimizer.step()
    schedule.step()
    torch.save(
        {"epoch": 10, "state_dict": net.state_dict(), "best_acc1": 22.5, "optimizer": optimizer.state_dict()},
        HERE / "scheduled.pth.tar",
    )


def main():
    cv2.setUseOptimized(False)  # the optimised code rounds bicubic pixels differently on each processor
    variants = {"decoded": np.stack([write_jpeg("4:2:0"), write_jpeg("4:4:4")])}
    for name, method in INTERPOLATIONS.items():
        variants[name] = np.stack(
            [cv2.resize(image, (144, 144), interpolation=method)[8:-8, 8:-8] for image in variants["decoded"]]
        )
    digests = {name: hashlib.sha256(pixels.tobytes()).hexdigest() for name, pixels in variants.items()}
    (HERE / "pixels.json").write_text(json.dumps(digests, indent=1) + "\n")
    write_network_results(variants)
    write_checkpoint()


if __name__ == "__main__":
    main()
