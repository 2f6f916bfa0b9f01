"""Runs one wrapped model through mp's commands in the working directory, and compares their results with PyTorch's."""

import copy
import json
import os
import random
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from families import CLASSES, Family
from gpu import GPUCheck
from mp_trainer.export import ExportError, export
from reduction import build_reduced, calibrate_norms
from safetensors.torch import load_file
from torch import Tensor, nn
from torchvision.transforms.functional import to_pil_image
from wrappers import select_logits, wrap_randomly

# Of the relative L2 error. Gradients need more, because rounding moves a few inputs of a ReLU or max pooling across its
# kink.
TOLERANCES = {"logits": 1e-4, "input gradient": 1e-2, "update": 1e-2, "statistics": 1e-3}
# One such input in a small map, or one at MeanSparse's threshold, can cause this much. Unlike a wrong formula, it does
# not recur with other images.
_MAX_KINK_ERROR = 0.1

_FILE = "net.safetensors"
_LR = 0.01
_ONE_STEP = f"""
    --recipe best --epochs 1 --batch-size {CLASSES} --optimizer sgd --lr {_LR} --schedule constant --warmup 0
    --momentum 0 --nesterov=false --weight-decay 0 --clip-grad 0 --ema 0 --head-lr-factor 1 --augment none
    --label-smoothing 0 --mixup 0 --cutmix 0
    --precision fp32 --store raw --workers 1 --shards 1 --http none --fail-after 120s --pictures=false
"""

State = dict[str, Tensor]


class Mismatch(Exception):
    """mp accepted the model, and then failed or computed something else."""


@dataclass
class Result:
    model: str
    status: str = "failed"  # or passed, refused, not run
    reason: str = ""
    wrappers: list[str] = field(default_factory=list)
    errors: dict[str, float] = field(default_factory=dict)  # by the keys of TOLERANCES
    is_repeated: bool = False  # the errors are those of a second set of images
    gpu_operations: int = 0  # that the GPU check compared
    gpu_reviewed: int = 0  # of these, those whose conditioning it had to measure


@dataclass
class Checks:
    pytorch: bool
    gpu: GPUCheck | None


def check_family(family: Family, seed: str, checks: Checks, result: Result) -> None:
    """Fills in the result. After an exception, it has what was found until then."""
    rng = random.Random(seed)
    torch.manual_seed(rng.getrandbits(32))
    images = _write_images(family.size)
    net = build_reduced(family.build, family.size)
    with torch.no_grad():
        outputs = copy.deepcopy(net).eval()(images[:1]).shape[1]
    net, result.wrappers = wrap_randomly(net, outputs, rng)
    calibrate_norms(net, images)
    try:
        export(net, _FILE, family.size, mean=0, std=1, resize=family.size)
    except ExportError as error:
        result.status, result.reason = "refused", str(error)
        return
    if checks.gpu:
        result.gpu_operations, result.gpu_reviewed, problems = checks.gpu.run(_FILE)
        if problems:
            raise Mismatch(f"the GPU check raises a false alarm: {'; '.join(problems)}")
    wrong = _compare(net, images, result) if checks.pytorch else []
    if wrong and all(result.errors[name] < _MAX_KINK_ERROR for name in wrong):
        result.is_repeated = True
        os.mkdir("again")
        os.rename(_FILE, f"again/{_FILE}")
        os.chdir("again")
        wrong = _compare(net, _write_images(family.size), result)
    if wrong:
        raise Mismatch(f"differs from PyTorch in: {', '.join(wrong)}")
    result.status = "passed"


def _compare(net: nn.Module, images: Tensor, result: Result) -> list[str]:
    """Returns the keys of the tolerances that are exceeded."""
    _check_inference(copy.deepcopy(net).eval(), images, result)
    _check_update(copy.deepcopy(net), images, result)
    return [name for name, error in result.errors.items() if not error <= TOLERANCES[name]]


def _write_images(size: int) -> Tensor:
    """One image of each class."""
    layers = [F.interpolate(torch.rand(CLASSES, 3, n, n), size, mode="bilinear") for n in (1, 4, size)]
    pixels = (255 * torch.stack(layers).mean(0)).byte()
    for i, image in enumerate(pixels):
        Path(f"data/train/class{i}").mkdir(parents=True)
        to_pil_image(image).save(f"data/train/class{i}/image.png")
    Path("data/val/class0").mkdir(parents=True)
    to_pil_image(255 - pixels[0]).save("data/val/class0/other.png")
    return pixels / 255


def _run_mp(line: str) -> Any:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MP_")}
    environment |= {"XDG_CACHE_HOME": os.path.abspath("cache"), "MP_THREADS": "1", "MP_DEVICE": "cpu"}
    done = subprocess.run(
        ["mp", *line.split(), "--json"], env=environment, capture_output=True, text=True, timeout=900, check=False
    )
    if done.returncode:
        raise Mismatch(f"mp {line.split()[0]} exits with {done.returncode}: {done.stderr[-500:]}")
    return json.loads(done.stdout)


def _measure_error(got: Tensor, want: Tensor) -> float:
    """NaN if the expected result is zero, and so tests nothing."""
    return float((got - want).norm() / want.norm())


def _check_inference(net: nn.Module, images: Tensor, result: Result) -> None:
    leaf = images.clone().requires_grad_()
    logits = net(leaf)
    (gradient,) = torch.autograd.grad(logits.amax(1).sum(), leaf)

    # mp prints probabilities, which give the logits up to a constant. --embeddings fails unless the head was found.
    rows = _run_mp(f"predict data/train --checkpoint {_FILE} --top 0 --names --embeddings features.npy")["images"]
    got = torch.tensor(
        [[p for _, p in sorted(zip(row["labels"], row["probabilities"], strict=True))] for row in rows],
        dtype=torch.float64,
    ).log()
    result.errors["logits"] = _measure_error(got + logits.detach().logsumexp(1, keepdim=True), logits.detach())

    _run_mp(f"explain data/train --checkpoint {_FILE} --method inputxgradient,gradcam --maps maps.safetensors")
    maps = load_file("maps.safetensors")
    products, cams = (
        torch.cat([t for name, t in maps.items() if method in name]) for method in ("inputxgradient", "gradcam")
    )
    result.errors["input gradient"] = _measure_error(products, images * gradient)
    if not cams.isfinite().all() or cams.shape[-1] < 2 or cams.shape[-1] != cams.shape[-2]:
        raise Mismatch(f"Grad-CAM of shape {list(cams.shape)} is no finite, square map")
    if not _has_contrast(cams):  # with random weights, a class may have no positive evidence anywhere
        for i in range(CLASSES):
            _run_mp(f"explain data/train --checkpoint {_FILE} --method gradcam --class {i} --maps class{i}.safetensors")
            if any(_has_contrast(t) for name, t in load_file(f"class{i}.safetensors").items() if "gradcam" in name):
                return
        raise Mismatch("Grad-CAM is blank for every class")


def _has_contrast(cams: Tensor) -> bool:
    """Whether maps [N 1 h w] vary by more than rounding, between positions and between images."""
    return bool(min(cams.std((-2, -1)).max(), cams.std(0).max()) > 1e-7)


def _check_update(net: nn.Module, images: Tensor, result: Result) -> None:
    run = _run_mp(f"train data --model {_FILE} {_ONE_STEP}")["directory"]
    _run_mp(f"checkpoint convert {run} trained.pth --weights raw")
    trained = copy.deepcopy(net)
    before = {name: t.clone() for name, t in net.state_dict().items()}
    trained.load_state_dict(torch.load("trained.pth")["state_dict"], strict=True)
    F.cross_entropy(select_logits(net(images)), torch.arange(CLASSES)).backward()
    torch.optim.SGD(net.parameters(), _LR).step()

    got, want, parameters = trained.state_dict(), net.state_dict(), dict(net.named_parameters(remove_duplicate=False))
    updated = [name for name, p in parameters.items() if p.grad is not None]
    # mp does not run the layers of an auxiliary output, so their statistics stay as they were.
    auxiliary = {name.rpartition(".")[0] for name, p in parameters.items() if p.requires_grad and p.grad is None}
    want |= {name: t for name, t in before.items() if name not in parameters and name.rpartition(".")[0] in auxiliary}
    statistics = [
        name
        for name, t in want.items()
        if name not in parameters and t.is_floating_point() and not torch.equal(t, before[name])
    ]
    for name in sorted(want.keys() - {*updated, *statistics}):
        if not torch.equal(got[name], want[name]) and not name.endswith("num_batches_tracked"):
            raise Mismatch(f"mp changes {name}, and PyTorch does not")
    for kind, names in ("update", updated), ("statistics", statistics):
        if names:
            result.errors[kind] = _compare_changes(
                *({name: state[name] - before[name] for name in names} for state in (got, want))
            )


def _compare_changes(got: State, want: State) -> float:
    """The error of all tensors together.

    It could hide a small tensor that is wrong, so each is checked coarsely too.
    """
    errors, sizes = (
        torch.stack(norms)
        for norms in ([(got[name] - t).norm() for name, t in want.items()], [t.norm() for t in want.values()])
    )
    for name, error, size in zip(want, errors, sizes, strict=True):
        if error > 0.2 * size + 1e-4 * sizes.norm():
            raise Mismatch(f"the change of {name} differs from PyTorch's by {error / size:.0%}")
    return float(errors.norm() / sizes.norm())
