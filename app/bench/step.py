"""PyTorch's training step, for `mp bench step`: forward, loss, backward, clip and update of one batch in memory.

It runs after networks.py, takes a stepSpec as JSON, and prints {"seconds": [...], "cpu": seconds per step}.

"load" reads and augments each batch from the uint8 images in "data"/records. With at least 2 "workers" it is one rank
of DistributedDataParallel on gloo, with its rendezvous in "dir", and also prints "working" and "waited" per step.
With "resident" it follows the protocol of resident.go. With "linked" a rank does, and each task is one step.
"""

import contextlib
import json
import math
import os
import sys
import time
from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F
from torch import nn
from torch.nn.parallel import DistributedDataParallel

load_network: Callable[[dict[str, Any]], tuple[nn.Module, int]] = globals()["load_network"]  # from networks.py

RECORD, MARGIN = 128, 8  # side of an image in the file, and how far a crop may go beyond it
HALF_TYPES = {"bf16": torch.bfloat16, "fp16": torch.float16}  # by mode


def loader(path, n, size, form, channels):
    """A function that draws, crops, flips and normalises n images, without JPEG decoding or worker processes."""
    records = torch.from_file(path, size=os.path.getsize(path), dtype=torch.uint8).view(-1, RECORD, RECORD, 3)
    canvas = torch.zeros(n, RECORD + 2 * MARGIN, RECORD + 2 * MARGIN, 3, dtype=torch.uint8)
    inside = canvas[:, MARGIN:-MARGIN, MARGIN:-MARGIN]
    crop = torch.empty(n, size, size, 3, dtype=torch.uint8)
    mean = 255 * torch.tensor([0.485, 0.456, 0.406])
    std = 255 * torch.tensor([0.229, 0.224, 0.225])

    def draw():
        inside.copy_(records[torch.randint(len(records), (n,))])
        corners = torch.randint(RECORD + 2 * MARGIN - size + 1, (n, 2)).tolist()
        flips = (torch.rand(n) < 0.5).tolist()
        for i, ((y, x), flip) in enumerate(zip(corners, flips)):
            part = canvas[i, y : y + size, x : x + size]
            crop[i] = part.flip(1) if flip else part
        x = crop.float().sub_(mean).div_(std)  # [N H W C]
        return x[..., :channels].permute(0, 3, 1, 2).contiguous(memory_format=form)

    return draw


def attacked(net: nn.Module, images: Callable, labels: torch.Tensor, precision: Callable, steps: int) -> Callable:
    """A function that draws images and runs PGD on them, with running statistics as mp's default does."""

    def draw() -> torch.Tensor:
        clean, eps = images(), 8 / 255
        x = clean + torch.empty_like(clean).uniform_(-eps, eps)
        net.eval()
        for _ in range(steps):
            with precision():
                loss = F.cross_entropy(net(x.requires_grad_()), labels)
            (gradient,) = torch.autograd.grad(loss, x)
            x = x.detach().add_(gradient.sign_(), alpha=eps / 4).clamp_(clean - eps, clean + eps)
        net.train()
        return x

    return draw


def make(spec):
    """Model, a function that returns images, labels, optimizer and precision of one process."""
    torch.set_num_threads(spec["threads"])
    torch.manual_seed(0)
    device = torch.device("cpu" if spec["cuda"] < 0 else f"cuda:{spec['cuda']}")
    torch.backends.cuda.matmul.allow_tf32 = torch.backends.cudnn.allow_tf32 = False
    torch.backends.cudnn.benchmark = True
    net, classes = load_network(spec)
    net = net.to(device).train()
    batch = spec["batch"] // max(spec.get("workers", 0), 1)
    if spec.get("compile"):
        net.compile(fullgraph=True)  # otherwise a graph break would silently measure eager mode
    form = (
        torch.contiguous_format if (spec["mode"] == "fp32") != spec.get("other_format", False) else torch.channels_last
    )
    net = net.to(memory_format=form)
    if spec.get("load"):
        images = loader(os.path.join(spec["data"], "records"), batch, spec["size"], form, spec.get("channels", 3))
    else:
        x = torch.randn(batch, spec.get("channels", 3), spec["size"], spec["size"], device=device).contiguous(
            memory_format=form
        )
        images = lambda: x
    labels = torch.randint(classes, (batch,), device=device)
    precision = contextlib.nullcontext
    if spec["mode"] in HALF_TYPES:
        precision = lambda: torch.autocast(device.type, dtype=HALF_TYPES[spec["mode"]])
    if spec.get("steps"):
        images = attacked(net, images, labels, precision, spec["steps"])
    if spec["model"] == "simplevit":
        optimizer = torch.optim.AdamW(net.parameters(), 1e-3, weight_decay=0.05)
    else:
        optimizer = torch.optim.SGD(net.parameters(), 1e-2, momentum=0.9, weight_decay=1e-4)
    return net, images, labels, optimizer, precision


def stepper(net, images, labels, optimizer, precision, backward=lambda loss: loss.backward(), scales_loss=False):
    scaler = torch.amp.GradScaler(labels.device.type, enabled=scales_loss)

    def step():
        x = images()
        with precision():
            loss = F.cross_entropy(net(x), labels)
        optimizer.zero_grad(set_to_none=True)
        backward(scaler.scale(loss))
        scaler.unscale_(optimizer)
        nn.utils.clip_grad_norm_(net.parameters(), 1.0)
        scaler.step(optimizer)
        scaler.update()
        return loss.item()

    return step


def timed(step):
    start = time.perf_counter()
    step()
    return time.perf_counter() - start


def union(spans):
    """Length of what the spans cover together."""
    total, end = 0.0, -math.inf
    for a, b in sorted(spans):
        total += max(0.0, b - max(a, end))
        end = max(end, b)
    return total


def join_group(spec: dict[str, Any]) -> None:
    if not dist.is_available() or not dist.is_gloo_available():
        sys.exit("this PyTorch has no gloo, which DistributedDataParallel needs on a CPU: specify another --python")
    store = dist.FileStore(os.path.join(spec["dir"], "store"), spec["workers"])
    dist.init_process_group("gloo", store=store, rank=spec["rank"], world_size=spec["workers"])


def serve_linked_rank(spec: dict[str, Any]) -> None:
    """A resident rank that sends only gradients. The attack calls the unwrapped network, so it never synchronizes."""
    join_group(spec)
    from torch.distributed.algorithms.ddp_comm_hooks import default_hooks

    net, images, labels, optimizer, precision = make(spec)
    parallel = DistributedDataParallel(net, gradient_as_bucket_view=True, broadcast_buffers=False)
    if spec.get("sum_bits") == 16:
        parallel.register_comm_hook(None, default_hooks.fp16_compress_hook)
    step = stepper(parallel, images, labels, optimizer, precision)
    for _ in range(2):  # the second step rebuilds the buckets
        step()

    print(json.dumps({"parameters": sum(p.numel() for p in net.parameters() if p.requires_grad)}), flush=True)
    for _ in sys.stdin:
        print(json.dumps({"seconds": [timed(step)]}), flush=True)
    dist.destroy_process_group()


def rank(spec):
    """One rank of DistributedDataParallel: its seconds, then more steps with a hook that times the buckets."""
    join_group(spec)
    from torch.distributed.algorithms.ddp_comm_hooks import default_hooks

    net, images, labels, optimizer, precision = make(spec)
    step = stepper(DistributedDataParallel(net, gradient_as_bucket_view=True), images, labels, optimizer, precision)
    for _ in range(2):  # buckets are laid anew after the first
        step()
    steps = torch.tensor([math.ceil(spec["seconds"] / timed(step))])
    dist.all_reduce(steps, dist.ReduceOp.MAX)
    steps = max(1, int(steps))
    cpu = time.process_time()
    seconds = [timed(step) for _ in range(steps)]
    cpu = (time.process_time() - cpu) / steps

    spans, waits, last = [], [], [0.0]

    def hook(group, bucket):
        start = last[0] = time.perf_counter()  # at the last bucket, every gradient is there

        def arrived(future):
            spans.append((start, time.perf_counter()))
            return future.value()

        return default_hooks.allreduce_hook(group, bucket).then(arrived)

    def backward(loss):
        loss.backward()
        waits.append(time.perf_counter() - last[0])

    seen = DistributedDataParallel(net, gradient_as_bucket_view=True)
    seen.register_comm_hook(None, hook)
    step = stepper(seen, images, labels, optimizer, precision, backward)
    for _ in range(2):
        step()
    spans.clear()
    waits.clear()
    n = max(1, steps // 3)
    for _ in range(n):
        step()
    print(json.dumps({"seconds": seconds, "working": union(spans) / n, "waited": sum(waits) / n, "cpu": cpu}))
    dist.barrier()
    dist.destroy_process_group()


def measure(step: Callable[[], float], duration: float) -> None:
    cpu = time.process_time()
    seconds: list[float] = []
    end = time.perf_counter() + duration
    while not seconds or time.perf_counter() < end:
        seconds.append(timed(step))
    print(json.dumps({"seconds": seconds, "cpu": (time.process_time() - cpu) / len(seconds)}), flush=True)


def main(spec):
    if spec.get("linked"):
        return serve_linked_rank(spec)
    if spec.get("workers", 0) > 1:
        return rank(spec)
    step = stepper(*make(spec), scales_loss=spec["mode"] == "fp16")
    step()
    if spec.get("compile"):  # what was compiled runs once
        step()
    if not spec.get("resident"):
        return measure(step, spec["seconds"])
    print("{}", flush=True)
    for _ in sys.stdin:
        measure(step, spec["seconds"])


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
