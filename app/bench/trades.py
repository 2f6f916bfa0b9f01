"""TRADES as a training method, for `mp bench method`, which puts mp_trainer and networks.py beside this file.

Its argument is a stepSpec as JSON. Without a "model" it traces the function into the file "method". With one it times
eager training steps, and prints {"seconds": [...], "cpu": seconds per step}.
"""

import importlib
import json
import sys
import time
from collections.abc import Callable
from typing import Any

import torch
from mp_trainer import Shard, ce, export_method, kl, pgd
from torch import Tensor, nn


def trades(s: Shard, beta: float = 6.0, eps: float = 8 / 255, step_size: float = 2 / 255, steps: int = 10) -> Tensor:
    clean = s.net(s.x, "eval").detach()
    adv = pgd(s, lambda a: kl(s.net(a, "eval"), clean), eps, steps=steps, step_size=step_size, start="normal")
    logits = s.net(s.x)
    return ce(logits, s.y) + beta * kl(s.net(adv), logits)


class Normalized(nn.Module):
    """A network for pixels in [0, 1], with float32 logits at any precision."""

    def __init__(self, net: nn.Module, bf16: bool) -> None:
        super().__init__()
        self.net, self.bf16 = net, bf16

    def forward(self, x: Tensor) -> Tensor:
        with torch.autocast(x.device.type, dtype=torch.bfloat16, enabled=self.bf16):
            return self.net((x - 0.45) / 0.225).float()


def make_step(spec: dict[str, Any]) -> Callable[[], float]:
    """Returns the training step of `mp bench step`, with trades as its loss."""
    networks = importlib.import_module("networks")
    torch.manual_seed(0)
    torch.backends.cuda.matmul.allow_tf32 = torch.backends.cudnn.allow_tf32 = False
    torch.backends.cudnn.benchmark = True
    device = torch.device("cpu" if spec["cuda"] < 0 else f"cuda:{spec['cuda']}")
    layout = torch.contiguous_format if spec["mode"] == "fp32" else torch.channels_last
    net = Normalized(networks.network(spec["model"]).to(device, memory_format=layout), spec["mode"] == "bf16")
    x = torch.rand(spec["batch"], 3, spec["size"], spec["size"], device=device).contiguous(memory_format=layout)
    y = torch.randint(networks.CLASSES, (spec["batch"],), device=device)
    optimizer = torch.optim.SGD(net.parameters(), 1e-3, momentum=0.9, weight_decay=1e-4)

    def step() -> float:
        loss = trades(Shard(net, x, y, classes=networks.CLASSES), steps=spec["steps"]).mean()
        optimizer.zero_grad()
        loss.backward()
        nn.utils.clip_grad_norm_(net.parameters(), 1.0)
        optimizer.step()
        return loss.item()

    return step


def main(spec: dict[str, Any]) -> None:
    torch.set_num_threads(spec["threads"])
    if not spec["model"]:
        export_method(trades, spec["method"], {"steps": spec["steps"]})
        return
    step = make_step(spec)
    step()
    seconds: list[float] = []
    cpu, end = time.process_time(), time.perf_counter() + spec["seconds"]
    while not seconds or time.perf_counter() < end:
        start = time.perf_counter()
        step()
        seconds.append(time.perf_counter() - start)
    print(json.dumps({"seconds": seconds, "cpu": (time.process_time() - cpu) / len(seconds)}))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
