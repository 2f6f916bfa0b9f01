"""Measures torchattacks for `mp bench attack`, by the protocol of resident.go.

A task is pgd or apgd-t. Needs networks.py in front of it.
"""

import copy
import json
import os
import re
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import nn

sys.path.extend(filter(None, [os.environ.get("TORCHATTACKS")]))
import torchattacks

EPS = 8 / 255
load_network: Callable[[dict[str, Any]], tuple[nn.Module, int]] = globals()["load_network"]  # from networks.py


class Normalized(nn.Module):
    """Maps images in [0, 1] to float32 logits."""

    def __init__(self, net: nn.Module, channels: int, dtype: torch.dtype) -> None:
        super().__init__()
        self.net, self.dtype = net.to(dtype), dtype
        self.register_buffer("mean", torch.tensor([0.485, 0.456, 0.406][:channels]).view(1, -1, 1, 1))
        self.register_buffer("std", torch.tensor([0.229, 0.224, 0.225][:channels]).view(1, -1, 1, 1))

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return self.net(((x - self.mean) / self.std).to(self.dtype)).float()


class Victim(nn.Module):
    """A copy of a network in one memory format, eager or compiled, that counts its passes."""

    def __init__(self, net: nn.Module, form: torch.memory_format, *, compiled: bool = False) -> None:
        super().__init__()
        self.net, self.form, self.passes = copy.deepcopy(net).to(memory_format=form), form, 0
        self.compiled = compiled
        if compiled:
            self.net.compile(fullgraph=True)  # otherwise a graph break would silently measure eager mode

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        self.passes += 1
        x = x.contiguous(memory_format=self.form)
        # APGD-T's one pass without a gradient is not worth a second compilation
        if self.compiled and not x.requires_grad:
            return self.net(x.detach().requires_grad_()).detach()
        return self.net(x)


def run_attack(name: str, victim: Victim, x: torch.Tensor, labels: torch.Tensor, steps: int) -> float:
    """Returns the seconds that an attack takes."""
    run: Callable[[], torch.Tensor]
    if name == "pgd":
        run = lambda: torchattacks.PGD(victim, eps=EPS, alpha=2.5 * EPS / steps, steps=steps, random_start=True)(
            x, labels
        )
    else:  # one target class for all images: a call of APGDT would skip those that are misclassified
        attack = torchattacks.APGDT(victim, eps=EPS, steps=steps)
        attack.target_class = 2
        run = lambda: attack.attack_single_run(x, labels)[0]
    victim.passes, start = 0, time.perf_counter()
    run().sum().item()
    return time.perf_counter() - start


def warm_up(calls: dict[str, Callable[[], Any]]) -> tuple[dict[str, Callable[[], Any]], list[str]]:
    """Runs each call once, which compiles it. Returns those that work, and the cause of each other's failure."""
    working, failures = {}, []
    for name, call in calls.items():
        try:
            call()
            working[name] = call
        except Exception as error:  # noqa: BLE001 - a compiler may raise anything
            # Of torch.compile's later paragraphs, only a C++ compiler's first error is not a log or general advice.
            first, _, rest = str(error).strip().partition("\n\n")
            cause = ": ".join([" ".join(first.split()), *re.findall(r" error: (.*)", rest)[:1]])
            failures.append(f"{name} failed: {type(error).__name__}: {cause:.500}")
    if not working:
        sys.exit("; ".join(failures))
    return working, failures


def main(spec: dict[str, Any]) -> None:
    torch.set_num_threads(spec["threads"])
    torch.manual_seed(0)
    device = torch.device("cpu" if spec["cuda"] < 0 else f"cuda:{spec['cuda']}")
    torch.backends.cuda.matmul.allow_tf32 = torch.backends.cudnn.allow_tf32 = False
    torch.backends.cudnn.benchmark = True
    net, classes = load_network(spec)
    net = (
        Normalized(net, spec["channels"], torch.bfloat16 if spec["mode"] == "bf16" else torch.float32)
        .to(device)
        .eval()
        .requires_grad_(False)
    )
    form = torch.contiguous_format if spec["mode"] == "fp32" else torch.channels_last
    victims = {"torchattacks": Victim(net, form)}
    if spec["compile"]:
        victims = {
            "torchattacks, eager NCHW": Victim(net, torch.contiguous_format),
            "torchattacks, eager NHWC": Victim(net, torch.channels_last),
            "torchattacks, torch.compile": Victim(net, torch.channels_last, compiled=True),
        }
    x = torch.rand(spec["batch"], spec["channels"], spec["size"], spec["size"], device=device)
    labels = torch.randint(classes, (spec["batch"],), device=device)
    probes: dict[str, Callable[[], float]] = {
        name: partial(run_attack, "pgd", v.eval(), x.contiguous(memory_format=v.form), labels, 1)
        for name, v in victims.items()
    }
    probes, failures = warm_up(probes)
    rounds = [{name: probe() for name, probe in probes.items()} for _ in range(2)]
    fastest = min(probes, key=lambda name: min(times[name] for times in rounds))
    victim = victims[fastest]
    x = x.contiguous(memory_format=victim.form)
    print(json.dumps({"name": fastest, "failures": failures}), flush=True)
    for task in sys.stdin:
        seconds: list[float] = []
        while not seconds or sum(seconds) < spec["seconds"]:
            seconds.append(run_attack(task.strip(), victim, x, labels, spec["steps"]))
        print(json.dumps({"seconds": seconds, "passes": victim.passes}), flush=True)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
