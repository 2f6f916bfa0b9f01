"""The differential test: trains a few steps through mp's command line, and holds its results to those of PyTorch on the
original files.

    python run.py MP [--seed N] [--cases N] [--first N]

To cover a new option, draw it in cases.py, pass it in train_flags and, if it changes what is measured, compute it in
reference.py.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import reference
import torch
import torch.nn.functional as F
from cases import draw, write_images
from mp_trainer import export
from PIL import Image
from torchvision.transforms.functional import to_tensor

EPS = 4 / 255


class Mismatch(Exception):
    pass


class Diverged(Exception):
    """Batch norm over two images of one pixel can blow up.

    mp evaluate rightly refuses such weights, so there is nothing to compare.
    """


def expect(holds, what):
    if not holds:
        raise Mismatch(what)


def run(program, folder, *args):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MP_")}
    done = subprocess.run(
        [program, *map(str, args), "--json"],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    expect(done.returncode == 0, f"mp {' '.join(map(str, args))}: exit code {done.returncode}\n{done.stderr[-2000:]}")
    return json.loads(done.stdout)


def model_flag(case, folder):
    if not case.exported:
        return case.model
    torch.manual_seed(case.number)
    net, options = reference.network(case), {"size": case.model_size}
    if case.in_file:
        mean, std = reference.normalization(case)
        if case.number % 2:
            net.pretrained_cfg = {
                "input_size": (3, *[case.model_size] * 2),
                "crop_pct": case.crop_pct,
                "interpolation": case.interpolation,
                "mean": mean,
                "std": std,
            }
            options = {}
        else:
            options |= {
                "channels": case.channels,
                "mean": mean,
                "std": std,
                "resize": reference.resize_size(case),
                "interpolation": case.interpolation,
            }
    export(net, folder / "net.safetensors", **options)
    return "net.safetensors"


def train_flags(case):
    flags = {
        "image-size": case.image_size,
        "val-size": case.val_size,
        "store": case.store,
        "channels-last": str(case.channels_last).lower(),
    }
    flags |= {"batch-size": 8, "shards": 2, "precision": "fp32", "epochs": 2, "lr": 0.005}
    if not case.in_file:
        flags |= {
            "interpolation": case.interpolation,
            "scale": reference.resize_size(case) if case.crop_pct < 1 else None,
        }
        if case.normalization:
            flags |= {
                name: ",".join(map(str, values))
                for name, values in zip(("mean", "std"), case.normalization, strict=True)
            }
    if case.layout == "unsplit":
        flags |= {"val-split": 0.3, "ignore": "prefix"}  # the file names start with train and val
    if case.adversarial:
        flags |= {"adversarial": "nfgsm", "adv-watch-images": case.classes}
    return [f"--{name}={value}" for name, value in flags.items() if value is not None]


def expect_top1(what, got, logits, labels):
    """Images whose two largest logits differ by rounding may count either way."""
    margin = logits.gather(1, labels[:, None])[:, 0] - logits.scatter(1, labels[:, None], -torch.inf).amax(1)
    least, most = (100 * float((margin > bound).double().mean()) for bound in (1e-4, -1e-4))
    expect(least - 1e-6 <= got <= most + 1e-6, f"{what}: top-1 {got}, PyTorch has {least} to {most}")


def expect_score(what, got, logits, labels):
    expect(got["images"] == len(labels), f"{what}: {got['images']} images, want {len(labels)}")
    loss = float(F.cross_entropy(logits, labels))
    expect(abs(got["loss"] - loss) <= 2e-5 * max(1, loss), f"{what}: loss {got['loss']}, PyTorch has {loss}")
    expect_top1(what, got["top1"], logits, labels)


def check(case, program, folder):
    def mp(*args):
        return run(program, folder, *args)

    candidates = write_images(case, folder / "data")
    machine = ["--threads=1", f"--workers={case.workers}", "--http=none", "--fail-after=120s"]
    directory = mp("train", "data", "--model", model_flag(case, folder), *train_flags(case), *machine)["directory"]
    if case.resume:
        mp("train", "--resume", directory, "--epochs=3", *machine)
    mp("checkpoint", "convert", directory, "best.pth", "--weights=best")
    attack = mp(
        "attack", "data", "--checkpoint", directory, "--attack=fgsm", f"--eps={EPS}", "--save=attacked", "--threads=1"
    )["rows"][0]

    saved = {path.stem.split("-")[-1]: path for path in (folder / "attacked").rglob("*.png")}
    # of an unsplit folder, mp chooses the validation images
    paths = [path for path in candidates if path.stem in saved]
    expect(
        len(paths) == len(saved)
        and (len(paths) == len(candidates) or case.layout == "unsplit" and 0 < len(paths) < 24),
        f"attacked {sorted(saved)}",
    )
    labels, images = torch.tensor([candidates[path] for path in paths]), reference.load_images(case, paths)
    net = reference.classifier(case, folder / "best.pth")
    with torch.no_grad():
        logits = net(images)
    if logits.abs().max() > 1e9:
        raise Diverged

    events = [json.loads(line) for line in (folder / directory / "metrics.jsonl").read_text().splitlines()]
    best = [event["validation"] for event in events if event.get("validation", {}).get("best")][-1]
    expect_score("validation", best, logits, labels)
    expect_score("evaluate", mp("evaluate", directory, "--threads=1"), logits, labels)
    if case.layout != "unsplit":  # the converted file alone must carry the input specification
        model = ["--model", "net.safetensors"] if case.exported else []
        expect_score(
            "evaluate best.pth",
            mp("evaluate", "data", "--checkpoint", "best.pth", *model, "--threads=1"),
            logits,
            labels,
        )

    predicted = mp("predict", *paths, "--checkpoint", directory, "--threads=1")["images"]
    for row, probabilities in zip(predicted, logits.softmax(1), strict=True):
        want = probabilities[[int(name.removeprefix("class")) for name in row["classes"]]]
        expect(
            torch.allclose(torch.tensor(row["probabilities"]).to(want), want, atol=5e-5),
            f"predict {row}, PyTorch has {want.tolist()}",
        )

    if reference.is_enlarged(case):  # eps applies to the files' own pixels
        net = reference.prepend_resize(case, net)
        images = reference.load_originals(case, paths)
        logits = net(images).detach()
    got = torch.stack([to_tensor(Image.open(saved[path.stem])) for path in paths])
    expect(got.shape == images.shape, f"saved images of shape {list(got.shape)}, want {list(images.shape)}")
    distance = float((got - images).abs().max())
    expect(distance <= EPS + 1e-6, f"saved images are {255 * distance:.0f}/255 from the files")
    want, gradient = reference.fgsm(net, images, labels, EPS)
    clear = gradient.abs() > 0.01 * gradient.abs().amax((1, 2, 3), keepdim=True)  # elsewhere rounding decides the sign
    differing = float(((got - want).abs() > 1e-6)[clear].double().mean())
    expect(differing < 0.01, f"FGSM differs from PyTorch's in {differing:.1%} of the pixels")
    expect_top1("attack, clean", attack["clean_top1"], logits, labels)
    with torch.no_grad():
        expect_top1("FGSM", attack["top1"], net(got), labels)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mp", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--cases", type=int, default=18)
    parser.add_argument("--first", type=int, default=0)
    options = parser.parse_args()
    torch.set_num_threads(1)
    failed = diverged = 0
    for number in range(options.first, options.first + options.cases):
        case = draw(options.seed, number)
        with tempfile.TemporaryDirectory() as folder:
            try:
                check(case, options.mp, Path(folder))
            except Diverged:
                diverged += 1
            except Mismatch as mismatch:
                failed += 1
                print(f"FAILED --seed {options.seed} --first {number} --cases 1\n  {case}\n  {mismatch}", flush=True)
    print(
        f"{options.cases - failed - diverged} of {options.cases} cases agree with PyTorch, "
        f"{diverged} diverged in training (seed {options.seed})"
    )
    return int(failed > 0 or diverged > options.cases / 10)


if __name__ == "__main__":
    sys.exit(main())
