"""Trains scenenet on 1 and N devices with mp and with PyTorch DDP and AMP, and prints a table.

Every run computes the same work: N shards per step, which a single PyTorch process accumulates. mp's rate is the median
of its progress reports after the first, and includes augmentation and the EMA; PyTorch trains on one batch that stays
on the device.
Exit status 1: the weights of mp depend on the number of devices or on the transport. Speed is reported, not checked.
"""

import argparse
import contextlib
import json
import os
import runpy
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F
from torch.nn.parallel import DistributedDataParallel

EPS, CLASSES, WARM_UP = 8 / 255, 20, 2
build_scenenet = runpy.run_path(str(Path(__file__).parents[1] / "app/bench/networks.py"))["scenenet"]


def train_mp(o: argparse.Namespace, devices: int, pgd: int, transport: str) -> dict[str, Any]:
    """Returns the result of `mp train`, with its rate and precision."""
    where = (
        f"--cpu --workers {devices} --threads 1"
        if o.device == "cpu"
        else "--gpus " + ",".join(o.device.split(",")[:devices])
    )
    attack = f"--adversarial pgd --adv-steps {pgd} --adv-warmup 0 --adv-watch-images 2" if pgd else ""
    options = (
        f"{where} {attack} --model scenenet --epochs 1 --image-size {o.size} --batch-size {o.batch * o.devices} "
        f"--shards {o.devices} --print-freq {max(1, o.steps // 8)} --pictures=false --http none --json --quiet"
    )
    command = [*shlex.split(o.mp), "train", o.data, "--runs", o.runs, "--name", "scaling", *options.split()]
    command += ["--allreduce", transport] * (transport != "auto")
    result: dict[str, Any] = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    events = [
        json.loads(line) for file in Path(result["directory"]).glob("*.jsonl") for line in file.read_text().splitlines()
    ]
    result["rate"] = statistics.median([e["step"]["images_per_second"] for e in events if e["kind"] == "step"][1:])
    result["precision"] = next(e["start"]["job"]["precision"] for e in events if e["kind"] == "start")
    return result


def train_rank(rank: int, o: argparse.Namespace, world: int, pgd: int, precision: str, directory: str) -> None:
    """One process of DDP. Rank 0 writes the images per second to directory/rate."""
    device = torch.device("cpu") if o.torch_cpu else torch.device("cuda", int(o.device.split(",")[rank]))
    if o.torch_cpu:
        torch.set_num_threads(1)
    else:
        torch.cuda.set_device(device)
        torch.backends.cudnn.benchmark = True
    dist.init_process_group(
        "gloo" if o.torch_cpu else "nccl", init_method=f"file://{directory}/store", rank=rank, world_size=world
    )
    net = build_scenenet().to(device, memory_format=torch.channels_last)
    ddp = DistributedDataParallel(net, gradient_as_bucket_view=True, broadcast_buffers=False)
    optimizer = torch.optim.SGD(net.parameters(), 0.01, momentum=0.9, nesterov=True, weight_decay=1e-4)
    scaler = torch.amp.GradScaler(device.type, enabled=precision == "fp16")
    images = torch.rand(o.batch, 3, o.size, o.size, device=device).contiguous(memory_format=torch.channels_last)
    labels = torch.randint(CLASSES, (o.batch,), device=device)
    shards = o.devices // world

    def loss(model: torch.nn.Module, x: torch.Tensor) -> torch.Tensor:
        with torch.autocast(device.type, torch.float16 if precision == "fp16" else torch.bfloat16):
            return scaler.scale(F.cross_entropy(model(x), labels) / shards)

    def attacked() -> torch.Tensor:
        net.eval()
        x = (images + torch.empty_like(images).uniform_(-EPS, EPS)).clamp_(0, 1)
        for _ in range(pgd):
            (gradient,) = torch.autograd.grad(loss(net, x.requires_grad_()), x)
            x = (x.detach() + 2.5 * EPS / pgd * gradient.sign()).clamp_(images - EPS, images + EPS).clamp_(0, 1)
        net.train()
        return x

    def train(steps: int) -> float:
        start = time.perf_counter()
        for _ in range(steps):
            optimizer.zero_grad()
            for shard in range(shards):
                with ddp.no_sync() if shard < shards - 1 else contextlib.nullcontext():
                    loss(ddp, attacked() if pgd else images).backward()
            scaler.unscale_(optimizer)
            torch.nn.utils.clip_grad_norm_(net.parameters(), 1.0)
            scaler.step(optimizer)
            scaler.update()
        if not o.torch_cpu:
            torch.cuda.synchronize()
        return steps * o.batch * o.devices / (time.perf_counter() - start)

    train(WARM_UP)
    rate = train(max(1, o.steps // (4 if pgd else 1)))
    if rank == 0:
        Path(directory, "rate").write_text(str(rate))
    dist.destroy_process_group()


def train_torch(o: argparse.Namespace, world: int, pgd: int, precision: str) -> float:
    with tempfile.TemporaryDirectory() as directory:  # this process never initializes CUDA, so it may fork
        torch.multiprocessing.start_processes(
            train_rank, (o, world, pgd, precision, directory), world, start_method="fork"
        )
        return float(Path(directory, "rate").read_text())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, text in (
        ("mp", "command"),
        ("device", "cpu, or GPU numbers separated by commas"),
        ("runs", "directory for mp's runs"),
    ):
        parser.add_argument("--" + name, required=True, help=text)
    for name, text in (
        ("batch", "images per shard"),
        ("size", "image size"),
        ("steps", "per run"),
        ("pgd", "attack steps"),
    ):
        parser.add_argument("--" + name, required=True, type=int, help=text)
    parser.add_argument("--torch-cpu", action="store_true", help="run PyTorch on the CPU over gloo, as a rehearsal")
    o = parser.parse_args()
    o.devices = 2 if o.device == "cpu" else len(o.device.split(","))
    os.environ.setdefault("CUDA_DEVICE_ORDER", "PCI_BUS_ID")  # as mp numbers GPUs
    for backend in ("GLOO", "NCCL"):
        os.environ.setdefault(backend + "_SOCKET_IFNAME", "lo")
    if o.torch_cpu:
        print("Rehearsal: PyTorch runs on the CPU over gloo, and the rates say nothing about GPUs.")
    if o.devices == 1:
        print("Only one GPU is visible: scaling and NCCL are not tested.")
    runs = (
        [(1, "auto")]
        + [(o.devices, "auto")] * (o.devices > 1)
        + [(o.devices, "ring")] * (o.devices > 1 and o.device != "cpu")
    )
    print("training  devices  allreduce  mp images/s  scaling  DDP images/s  scaling  mp/DDP  SHA-256")
    differ = False
    with tempfile.TemporaryDirectory() as o.data:
        synth = f"--classes {CLASSES} --train-images {o.steps * o.batch * o.devices + 2} --val-images {CLASSES} --quiet"
        subprocess.run(
            [*shlex.split(o.mp), "data", "synth", o.data, *synth.split()], check=True, stdout=subprocess.DEVNULL
        )
        for pgd in (0, o.pgd):
            first: dict[str, Any] = {}
            theirs: dict[int, float] = {}
            for devices, transport in runs:
                ours = train_mp(o, devices, pgd, transport)
                first = first or ours
                if devices not in theirs:
                    theirs[devices] = train_torch(o, devices, pgd, ours["precision"])
                same = ours["sha256"] == first["sha256"]
                differ |= not same
                print(
                    f"{f'PGD-{pgd}' if pgd else 'natural':8} {devices:8}  {transport:9} "
                    f"{ours['rate']:12.1f} {ours['rate'] / first['rate']:7.2f}x "
                    f"{theirs[devices]:13.1f} {theirs[devices] / theirs[1]:7.2f}x "
                    f"{ours['rate'] / theirs[devices]:6.2f}x  "
                    f"{ours['sha256'][:12]} {'ok' if same else 'DIFFERS'}",
                    flush=True,
                )
    sys.exit(differ)


if __name__ == "__main__":
    main()
