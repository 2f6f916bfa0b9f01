"""Measures the peak resident memory of CPU workers in units of the weights: `make memory-bench`.

    memorybench.py MP

The job has 103 million parameters, SGD with momentum, an EMA, two shards, fp32 and tiny images. A figure is the
kernel's high-water mark (VmHWM) of a worker process, reset at the start of each phase; it includes libraries and mapped
files. Needs 7 GB of memory and 15 GB in TMPDIR, which must not be a tmpfs. Exit status 1: a limit is exceeded.
"""

import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from torch import nn

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "python"))
from mp_trainer import export

WIDTH, STEPS = 7168, 20  # of the hidden layers; per epoch
STEPPING, PEAK = 7.5, 9.0
COORDINATOR = "--data-dir state --runs runs --http none --fail-after 20s --expect-workers 1"
JOB = (
    "--epochs 100 --ema 0.999 --shards 2 --batch-size 4 --image-size 32 --threads 1 --precision fp32 "
    "--lr 0.001 --warmup 0 --print-freq 1"
)


class Cluster:
    """A coordinator and its workers in the current directory."""

    def __init__(self, mp: str) -> None:
        self.mp, self.processes, self.exceeded = mp, dict[str, subprocess.Popen[bytes]](), False
        with socket.create_server(("127.0.0.1", 0)) as free:
            os.environ["MP_COORDINATOR"] = f"127.0.0.1:{free.getsockname()[1]}"

    def run(self, args: str) -> None:
        subprocess.run([self.mp, *args.split(), "--quiet"], check=True, stdout=subprocess.DEVNULL)

    def start(self, name: str, args: str = "") -> None:
        args = args or f"worker --cpu --threads 1 --data images --name {name} --scratch {name}"
        with open(f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen([self.mp, *args.split()], stdout=log, stderr=log)

    def kill(self, *names: str) -> None:
        for process in [self.processes.pop(name) for name in names]:
            process.kill()
            process.wait()

    def wait(self, done: Callable[[], object]) -> None:
        deadline = time.monotonic() + 900
        while not done():
            if time.monotonic() > deadline or any(p.poll() is not None for p in self.processes.values()):
                sys.exit(
                    "the cluster made no progress:\n" + "".join(log.read_text()[-2000:] for log in Path().glob("*.log"))
                )
            time.sleep(0.1)

    def step(self, count: int) -> None:
        def steps() -> int:
            return sum(file.read_text().count('"kind":"step"') for file in Path().glob("runs/*/metrics.jsonl"))

        until = steps() + count
        self.wait(lambda: steps() >= until)

    def report(self, phase: str, name: str, limit: float) -> None:
        proc = Path(f"/proc/{self.processes[name].pid}")
        peak = 1024 * int((proc / "status").read_text().split("VmHWM:")[1].split()[0])
        (proc / "clear_refs").write_text("5")
        ratio = peak / os.path.getsize("model.safetensors")
        self.exceeded |= ratio > limit
        print(
            f"{phase:36} {peak / 1e6:6.0f} MB {ratio:6.2f}x  limit {limit}  {'EXCEEDED' if ratio > limit else 'ok'}",
            flush=True,
        )


def measure(c: Cluster) -> None:
    hidden = [layer for inputs in (48, WIDTH, WIDTH) for layer in (nn.Linear(inputs, WIDTH), nn.ReLU())]
    export(nn.Sequential(nn.AdaptiveAvgPool2d(4), nn.Flatten(), *hidden, nn.Linear(WIDTH, 2)), "model.safetensors")
    c.run(f"data synth images --classes 2 --train-images {4 * STEPS} --val-images 4")
    c.start("coordinator", f"coordinator --listen {os.environ['MP_COORDINATOR']} {COORDINATOR}")
    c.start("first")
    c.run(f"submit images --model model.safetensors {JOB}")
    c.step(2)
    c.report("start", "first", PEAK)
    c.step(4)
    c.report("stepping", "first", STEPPING)
    c.wait(lambda: list(Path().glob("runs/*/checkpoints/latest")))
    c.report("validation and checkpoint", "first", PEAK)
    c.step(2)
    c.report("stepping after a checkpoint", "first", STEPPING)
    c.start("joiner")
    c.wait(lambda: "caught up" in Path("joiner.log").read_text())
    c.step(2)
    c.report("serving a joiner", "first", PEAK)
    c.report("joining", "joiner", PEAK)
    c.kill("first", "joiner")
    c.start("resumed")
    c.wait(lambda: sum(file.read_text().count('"kind":"start"') for file in Path().glob("runs/*/*.jsonl")) > 1)
    c.step(2)
    c.report("resuming from a checkpoint", "resumed", PEAK)


def main(mp: str) -> None:
    cluster = Cluster(os.path.abspath(mp))
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        try:
            measure(cluster)
        finally:
            cluster.kill(*cluster.processes)
    sys.exit(cluster.exceeded)


if __name__ == "__main__":
    main(*sys.argv[1:])
