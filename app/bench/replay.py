"""One rank of DDP's communication on gloo, for `mp bench ring --replay`.

It takes a ringSpec as JSON, and answers each line of its input, the key of a system, with a replayedStep; see replay.go.
Each bucket has its own process group, so that all are in flight at once, as mp's are. The hooks' arithmetic takes no time.
"""

import json
import math
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import torch
import torch.distributed as dist

LANES = 8  # and GPUs per machine
POWERSGD_RANK = 4
MIN_COMPRESSION = 2  # the default of PowerSGDState


def read_machine_sum(step: dict[str, Any], rank: int) -> torch.Tensor:
    length = step["buckets"][-1]["hi"]
    total = torch.zeros(length)
    for shard in range(rank * LANES, (rank + 1) * LANES):
        total += torch.from_file(os.path.join(step["gradients"], f"shard-{shard}"), size=length, dtype=torch.float32)
    return total


def count_powersgd_elements(shapes: list[list[int]]) -> list[int]:
    """Returns a lane's part of powerSGD_hook's consecutive all-reduces: the uncompressed tensors, the Ps and the Qs."""
    uncompressed = ps = qs = 0
    for shape in shapes:
        rows = shape[0]
        columns = math.prod(shape[1:])
        rank = min(rows, columns, POWERSGD_RANK)
        if (rows + columns) * rank * MIN_COMPRESSION < rows * columns:
            ps += rows * rank
            qs += columns * rank
        else:
            uncompressed += rows * columns
    return [math.ceil(n / LANES) for n in (uncompressed, ps, qs) if n > 0]


def make_messages(system: str, bucket: dict[str, Any], gradient: torch.Tensor) -> list[torch.Tensor]:
    if system == "powersgd":
        return [torch.zeros(n) for n in count_powersgd_elements(bucket["shapes"])]
    dtype = {"ddp": torch.float32, "fp16": torch.float16}[system]
    return [gradient[bucket["lo"] : bucket["hi"]].to(dtype, copy=True)]


def run_step(system: str, step: dict[str, Any], gradient: torch.Tensor, groups: list) -> dict[str, float]:
    phases = step["phases"]
    start = time.perf_counter()

    def sum_bucket(bucket: dict[str, Any], group: dist.ProcessGroup) -> list[torch.Tensor]:
        messages = make_messages(system, bucket, gradient)
        ready = phases["attack"] + phases["forward"] + bucket["ready"] * phases["backward"]
        time.sleep(max(0, start + ready * step["slowdown"] - time.perf_counter()))
        for message in messages:
            dist.all_reduce(message, group=group)
        return messages

    with ThreadPoolExecutor(len(groups)) as pool:
        sums = list(pool.map(sum_bucket, step["buckets"], groups))
    time.sleep(phases["update"] * step["slowdown"])
    seconds = (time.perf_counter() - start) / step["slowdown"]

    if system == "powersgd":
        return {"seconds": seconds}
    gradients = torch.cat([messages[0] for messages in sums])[: step["lane_gradients"]]
    return {"seconds": seconds, "norm": gradients.double().norm().item()}


def main(spec: dict[str, Any]) -> None:
    torch.set_num_threads(1)
    step = spec["step"]
    gradient = read_machine_sum(step, spec["rank"])
    store = dist.FileStore(os.path.join(spec["dir"], "store"), spec["size"])
    dist.init_process_group("gloo", store=store, rank=spec["rank"], world_size=spec["size"])
    groups = [dist.new_group() for _ in step["buckets"]]
    for line in sys.stdin:
        print(json.dumps(run_step(line.strip(), step, gradient, groups)), flush=True)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
