"""Compares scenenet's logits and gradients from `mp doctor --compute DEVICE --save FILE` with torch.compile and DDP.

Part of gpucheck.sh.

The reference is eager PyTorch in float64. Every rank of DDP gets the same batch, so the mean of their gradients is that
of the batch.
Exit status 1: the error of mp is more than a few times theirs.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import torch
import torch.distributed as dist
import torch.nn.functional as F
from gpucheck import FEW, loaded, off
from safetensors.torch import load_file
from torch.nn.parallel import DistributedDataParallel

MODEL = "scenenet"
Result = tuple[torch.Tensor, torch.Tensor]  # the logits, and all gradients


def run_pass(path: str, device: str, dtype: torch.dtype, wrap: Callable[[torch.nn.Module], torch.nn.Module]) -> Result:
    """Runs the forward and backward pass that mp has saved."""
    saved = load_file(path)
    net = loaded(saved, MODEL, dtype, device).train()
    wrapped = wrap(net)  # DDP must outlive the backward pass
    logits = wrapped(saved[MODEL + "/images"].to(device, dtype))
    F.cross_entropy(logits, 7 * torch.arange(len(logits), device=device) % logits.shape[1]).backward()
    return logits.detach().cpu(), torch.cat([p.grad.flatten() for _, p in sorted(net.named_parameters())]).cpu()


def run_rank(rank: int, path: str, devices: list[str], directory: str) -> None:
    """One process of DDP. Rank 0 writes its result to directory/result."""
    if devices[rank] != "cpu":
        torch.cuda.set_device(devices[rank])
    dist.init_process_group(
        "gloo" if devices[rank] == "cpu" else "nccl",
        init_method=f"file://{directory}/store",
        rank=rank,
        world_size=len(devices),
    )
    result = run_pass(path, devices[rank], torch.float32, DistributedDataParallel)
    if rank == 0:
        torch.save(result, Path(directory, "result"))
    dist.destroy_process_group()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file")
    parser.add_argument("--device", required=True, help="cpu, or GPU numbers separated by commas")
    parser.add_argument("--backend", default="inductor", help="of torch.compile")
    o = parser.parse_args()
    devices = ["cpu"] * 2 if o.device == "cpu" else [f"cuda:{gpu}" for gpu in o.device.split(",")]
    os.environ.setdefault("CUDA_DEVICE_ORDER", "PCI_BUS_ID")  # as mp numbers GPUs
    for backend in ("GLOO", "NCCL"):
        os.environ.setdefault(backend + "_SOCKET_IFNAME", "lo")
    torch.backends.cuda.matmul.allow_tf32 = torch.backends.cudnn.allow_tf32 = False

    peers: dict[str, Result] = {}
    with tempfile.TemporaryDirectory() as directory:  # first, because a process that has computed must not fork
        torch.multiprocessing.start_processes(run_rank, (o.file, devices, directory), len(devices), start_method="fork")
        peers[f"DDP on {len(devices)}"] = torch.load(Path(directory, "result"))
    peers[f"torch.compile ({o.backend})"] = run_pass(
        o.file, devices[0], torch.float32, lambda net: torch.compile(net, backend=o.backend)
    )
    want = run_pass(o.file, devices[0], torch.float64, lambda net: net)
    saved = load_file(o.file)
    ours = (
        saved[MODEL + "/logits"],
        torch.cat([v.flatten() for k, v in sorted(saved.items()) if k.startswith(MODEL + "/gradients/")]),
    )

    print(f"{'error against float64, ' + devices[0]:52} {'mp':>9} {'theirs':>9}  verdict")
    failed = False
    for name, theirs in peers.items():
        for i, (what, floor) in enumerate((("logits", 1e-5), ("all gradients", 1e-3))):
            our_error, their_error = off(ours[i], want[i]), off(theirs[i], want[i])
            passed = our_error <= max(FEW * their_error, floor)
            failed |= not passed
            print(f"{name + ', ' + what:52} {our_error:9.1e} {their_error:9.1e}  {'ok' if passed else 'TOO LARGE'}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
