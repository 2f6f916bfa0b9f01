"""PyTorch's training step, for `mp bench step`: forward, loss, backward, clip and update of one batch in memory.

It runs after networks.py, takes a stepSpec as JSON, and prints {"seconds": [...], "cpu": seconds per step}.

"load" reads and augments each batch from the uint8 images in "data"/records. With at least 2 "workers" it is one rank
of DistributedDataParallel on gloo, with its rendezvous in "dir", and also prints "working" and "waited" per step.
With "resident" it follows the protocol of resident.go. With "linked" a rank does, and each task is one step.
On a GPU, "compile" also captures the whole step as one CUDA graph, and the task "eager" measures it without either.
"""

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
EPS = 8 / 255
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


def ascend(x: torch.Tensor, gradient: torch.Tensor, clean: torch.Tensor) -> torch.Tensor:
    return torch.clamp(x + EPS / 4 * gradient.sign(), clean - EPS, clean + EPS)


def make(spec):
    """Returns the model of one process, a function that returns images, the labels and the optimizer."""
    torch.set_num_threads(spec["threads"])
    torch.manual_seed(0)
    device = torch.device("cpu" if spec["cuda"] < 0 else f"cuda:{spec['cuda']}")
    torch.backends.cuda.matmul.allow_tf32 = torch.backends.cudnn.allow_tf32 = False
    on_gpu = device.type == "cuda"
    if on_gpu:
        torch.cuda.set_device(device)
    net, classes = load_network(spec)
    batch = spec["batch"] // max(spec.get("workers", 0), 1)
    form = (
        torch.contiguous_format if (spec["mode"] == "fp32") != spec.get("other_format", False) else torch.channels_last
    )
    net = net.to(device, memory_format=form).train()
    if spec.get("load"):
        images = loader(os.path.join(spec["data"], "records"), batch, spec["size"], form, spec.get("channels", 3))
    else:
        x = torch.randn(batch, spec.get("channels", 3), spec["size"], spec["size"], device=device).contiguous(
            memory_format=form
        )
        images = lambda: x
    labels = torch.randint(classes, (batch,), device=device)
    if spec["model"] == "simplevit":
        optimizer = torch.optim.AdamW(net.parameters(), 1e-3, weight_decay=0.05, fused=on_gpu, capturable=on_gpu)
    else:
        optimizer = torch.optim.SGD(net.parameters(), 1e-3, momentum=0.9, weight_decay=1e-4, fused=on_gpu)
    return net, images, labels, optimizer


def stepper(spec, net, images, labels, optimizer, backward=lambda loss: loss.backward()):
    """Returns the training step, which never waits for a GPU."""
    device, dtype = labels.device.type, HALF_TYPES.get(spec["mode"])
    scaler = torch.amp.GradScaler(device, enabled=dtype == torch.float16)
    module = net.module if isinstance(net, DistributedDataParallel) else net  # an attack must not synchronize ranks

    def compute_loss(forward: nn.Module, x: torch.Tensor) -> torch.Tensor:
        with torch.autocast(device, dtype, enabled=dtype is not None, cache_enabled=False):
            return F.cross_entropy(forward(x), labels)

    # Without fullgraph, a graph break would silently measure eager mode.
    loss_of, advance = (
        torch.compile(f, fullgraph=True, dynamic=False, disable=not spec.get("compile")) for f in (compute_loss, ascend)
    )
    trained = [p for p in module.parameters() if p.requires_grad]

    def attack(clean: torch.Tensor) -> torch.Tensor:
        """PGD with running statistics, as mp's default, and without gradients of the weights."""
        x = clean + torch.empty_like(clean).uniform_(-EPS, EPS)
        module.eval().requires_grad_(False)
        for _ in range(spec["steps"]):
            (gradient,) = torch.autograd.grad(loss_of(module, x.requires_grad_()), x)
            x = advance(x.detach(), gradient, clean)
        module.train()
        for p in trained:
            p.requires_grad_()
        return x

    def step():
        loss = loss_of(net, attack(images()) if spec.get("steps") else images())
        optimizer.zero_grad(set_to_none=True)
        backward(scaler.scale(loss))
        scaler.unscale_(optimizer)
        nn.utils.clip_grad_norm_(trained, 1.0)
        scaler.step(optimizer)
        scaler.update()

    return step


def capture(step: Callable[[], None]) -> Callable[[], None]:
    """Returns the replay of a step's CUDA graph."""
    graph = torch.cuda.CUDAGraph()
    step()
    with torch.cuda.graph(graph, stream=torch.cuda.current_stream()):
        step()
    graph.replay()
    return graph.replay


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
    """A resident rank that sends only gradients."""
    join_group(spec)
    from torch.distributed.algorithms.ddp_comm_hooks import default_hooks

    net, *inputs = make(spec)
    parallel = DistributedDataParallel(net, gradient_as_bucket_view=True, broadcast_buffers=False)
    if spec.get("sum_bits") == 16:
        parallel.register_comm_hook(None, default_hooks.fp16_compress_hook)
    step = stepper(spec, parallel, *inputs)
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

    net, *inputs = make(spec)
    step = stepper(spec, DistributedDataParallel(net, gradient_as_bucket_view=True), *inputs)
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
    step = stepper(spec, seen, *inputs, backward=backward)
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


def measure(step: Callable[[], None], duration: float, on_gpu: bool) -> None:
    """Times steps until the deadline. A GPU's are enqueued in groups, and get their group's mean time."""
    synchronize = torch.cuda.synchronize if on_gpu else lambda: None
    synchronize()
    cpu = time.process_time()
    seconds: list[float] = []
    while not seconds or sum(seconds) < duration:
        count = math.ceil((duration - sum(seconds)) / seconds[-1]) if seconds and on_gpu else 1
        start = time.perf_counter()
        for _ in range(count):
            step()
        synchronize()
        seconds += [(time.perf_counter() - start) / count] * count
    print(json.dumps({"seconds": seconds, "cpu": (time.process_time() - cpu) / len(seconds)}), flush=True)


def serve_gpu_peer(spec: dict[str, Any]) -> None:
    """Other peers may be compiling until the first task, so only that runs cuDNN's autotuner."""
    cudnn = torch.backends.cudnn
    # Autograd's nodes may keep the stream of an earlier step, and the default stream cannot be captured.
    torch.cuda.set_stream(torch.cuda.Stream(spec["cuda"]))
    parts = make(spec)
    compiled, eager = stepper(spec, *parts), stepper({**spec, "compile": False}, *parts)
    cudnn.deterministic = True  # part of the key of cuDNN's choices, so these ones are not used again
    compiled()
    torch.cuda.empty_cache()
    print("{}", flush=True)

    cudnn.deterministic, cudnn.benchmark = False, True
    replay = None
    for task in sys.stdin:
        if replay is None:
            eager()
            replay = capture(compiled)
            eager()  # the capture has emptied the allocator's cache
        measure(eager if task.strip() == "eager" else replay, spec["seconds"], on_gpu=True)


def main(spec):
    on_gpu = spec["cuda"] >= 0
    if spec.get("linked"):
        return serve_linked_rank(spec)
    if spec.get("workers", 0) > 1:
        return rank(spec)
    if on_gpu and spec.get("compile"):
        return serve_gpu_peer(spec)
    torch.backends.cudnn.benchmark = True
    step = stepper(spec, *make(spec))
    step()
    if spec.get("compile"):  # what was compiled runs once
        step()
    if not spec.get("resident"):
        return measure(step, spec["seconds"], on_gpu)
    print("{}", flush=True)
    for _ in sys.stdin:
        measure(step, spec["seconds"], on_gpu)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
