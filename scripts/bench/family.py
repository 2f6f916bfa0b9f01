"""Measures one network for ratios.py, which passes its options as JSON. Prints a line of JSON per task.

It runs the measuring processes of `mp bench` and the same peers. PyTorch gets the library's own module, and all its
variants share this process. A task's line has "failures" with the causes, and lacks "ratio" if nothing was compared.
"""

import argparse
import contextlib
import json
import pathlib
import resource
import runpy
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import numpy as np
import ratioinputs as inputs
import torch

HERE = pathlib.Path(__file__).resolve().parent
PEERS = HERE.parents[1] / "app/bench"
TOLERANCE = 1e-3  # of the logits, relative to their norm
CLEARLY_SLOWER = 1.4  # a peer that takes this many times as long as the fastest is not measured again

Timer = Callable[[], float]  # returns the seconds of one batch
Result = dict[str, Any]


def read_cpu_seconds() -> float:
    """Includes the child processes that have exited."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Family:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options, self.cache = options, pathlib.Path(options.cache)
        self.folder = inputs.cached(self.cache / "networks" / options.network, inputs.write_network)
        self.clock = read_cpu_seconds if options.cpu_time else time.perf_counter
        self.onnx_python = [
            "env",
            "ORT_DISABLE_TELEMETRY=1",
            "OPENBLAS_NUM_THREADS=1",
            f"LD_PRELOAD={options.preload}",
            sys.executable,
        ]
        # The stepSpec of app/bench/harness.go.
        self.spec = {
            "model": str(self.folder / "model.safetensors"),
            "mode": "channels_last",
            "size": inputs.SIZE,
            "channels": 3,
            "cuda": -1,
        }
        self.spec |= {
            "batch": options.batch_size,
            "threads": options.threads,
            "seconds": options.seconds,
            "resident": True,
            "data": str(self.folder),
        }

    def load_module(self) -> torch.nn.Module:
        return torch.load(self.folder / "module.pt", weights_only=False)

    def load_peer(self, script: str) -> dict[str, Any]:
        return runpy.run_path(str(PEERS / script), {"load_network": lambda _: (self.load_module(), inputs.CLASSES)})

    def time_calls(self, call: Callable[[], object]) -> float:
        seconds: list[float] = []
        while not seconds or sum(seconds) < self.options.seconds:
            start = self.clock()
            call()
            seconds.append(self.clock() - start)
        return statistics.median(seconds)

    @contextlib.contextmanager
    def start_resident(self, command: list[str], task: str = "", **changes: object) -> Iterator[tuple[Timer, Result]]:
        """Runs a process by the protocol of app/bench/resident.go. Yields its timer and its first output."""
        with subprocess.Popen(
            [*command, json.dumps(self.spec | changes)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:

            def receive() -> Result:
                assert process.stdout
                return json.loads(process.stdout.readline() or sys.exit(f"{' '.join(command)} exited without a result"))

            def time_task() -> float:
                start = time.perf_counter()
                print(task, file=process.stdin, flush=True)
                timings = receive()
                # The CPU time also covers what is not timed, such as the evaluation after an attack.
                timed_fraction = sum(timings["seconds"]) / (time.perf_counter() - start)
                return (
                    timings["cpu"] * timed_fraction if self.options.cpu_time else statistics.median(timings["seconds"])
                )

            yield time_task, receive()

    def build_command(self, benchmark: str) -> list[str]:
        return [self.options.mp, "bench", benchmark, "--measure"]

    def compare(self, ours: Timer, peers: dict[str, Timer], images: int) -> Result:
        """Measures mp and the peers in turn, and returns the lowest of the peers' median ratios."""
        pairs: dict[str, list[tuple[float, float]]] = {name: [] for name in peers}
        deadline = time.perf_counter() + self.options.task_seconds
        for _ in range(self.options.repetitions):
            our_seconds = ours()
            for name, theirs in peers.items():
                pairs[name].append((our_seconds, theirs()))
            ratios = {name: statistics.median(b / a for a, b in pairs[name]) for name in peers}
            peers = {name: peers[name] for name in peers if ratios[name] < CLEARLY_SLOWER * min(ratios.values())}
            if time.perf_counter() > deadline:
                break
        return {
            "ratio": min(ratios.values()),
            "peer": min(ratios, key=ratios.__getitem__),
            "images": images,
            "seconds": pairs,
        }

    def create_step(self, **changes: bool) -> Callable[[], object]:
        peer = self.load_peer("step.py")
        return peer["stepper"](*peer["make"](self.spec | changes))

    def measure_training(self) -> Result:
        steps = {"eager NHWC": self.create_step(), "eager NCHW": self.create_step(other_format=True)}
        if "training" in self.options.compile:
            steps["torch.compile"] = self.create_step(compile=True)
        steps, failures = self.load_peer("attack.py")["warm_up"](steps)
        packs = inputs.cached(self.cache / "packs", partial(inputs.write_packs, mp=self.options.mp))
        with (
            tempfile.TemporaryDirectory() as folder,
            self.start_resident(self.build_command("step"), data=str(packs), dir=folder) as (ours, _),
        ):
            peers: dict[str, Timer] = {name: partial(self.time_calls, step) for name, step in steps.items()}
            return self.compare(ours, peers, self.options.batch_size) | {"failures": failures}

    def measure_forward(self) -> Result:
        count = self.options.batch_size
        inputs.write_batch(self.folder, count)
        pixels = np.fromfile(self.folder / "pixels", np.uint8).reshape(count, inputs.SIZE, inputs.SIZE, 3)
        with torch.no_grad():
            want = self.load_module()(
                torch.from_numpy((pixels / 255 - inputs.MEAN) / inputs.STD).float().permute(0, 3, 1, 2)
            )
        with (
            self.start_resident(self.build_command("predict")) as (ours, our_output),
            self.start_resident([*self.onnx_python, str(PEERS / "predict.py")]) as (theirs, their_output),
        ):
            for name, output in (("mp", our_output), ("onnxruntime", their_output)):
                error = ((torch.tensor(output["logits"]).view_as(want) - want).norm(dim=1) / want.norm(dim=1)).max()
                if not error <= TOLERANCE:
                    sys.exit(f"the logits of {name} differ from PyTorch's by {error:.2g} of their norm")
            return self.compare(ours, {their_output["name"]: theirs}, count)

    def measure_files(self) -> Result:
        count, threads = self.options.files, str(self.options.threads)
        photos = str(inputs.cached(self.cache / f"photos-{count}", partial(inputs.write_photos, count=count)))
        commands = (
            [
                self.options.mp,
                "predict",
                photos,
                f"--checkpoint={self.spec['model']}",
                "--top=1",
                "--device=cpu",
                "--quiet",
                "--threads",
                threads,
            ],
            [*self.onnx_python, str(HERE / "onnxpredict.py"), str(self.folder / "model.onnx"), photos, threads],
        )
        classes: list[list[str]] = []

        def predict(command: list[str]) -> None:
            classes.append(subprocess.check_output(command, text=True).split()[1::2])

        ours, theirs = (partial(self.time_calls, partial(predict, command)) for command in commands)
        result = self.compare(ours, {"onnxruntime and Pillow": theirs}, count)
        agreeing = sum(a == b for a, b in zip(classes[0], classes[-1], strict=True))
        if agreeing < 0.95 * count:  # random weights give some near ties
            sys.exit(f"mp and onnxruntime agree on only {agreeing} of {count} files")
        return result

    def measure_attack(self) -> Result:
        count, steps, peer = self.options.batch_size, self.options.steps, self.load_peer("attack.py")
        inputs.write_batch(self.folder, count)
        net = peer["Normalized"](self.load_module(), 3, torch.float32).requires_grad_(False)
        victims = {
            "eager NHWC": peer["Victim"](net, torch.channels_last),
            "eager NCHW": peer["Victim"](net, torch.contiguous_format),
        }
        if "attack" in self.options.compile:
            victims["torch.compile"] = peer["Victim"](net, torch.channels_last, compiled=True)
        x, labels = torch.rand(count, 3, inputs.SIZE, inputs.SIZE), torch.randint(inputs.CLASSES, (count,))
        attacks = {
            name: partial(peer["run_attack"], "pgd", v.eval(), x.contiguous(memory_format=v.form), labels)
            for name, v in victims.items()
        }
        probes, failures = peer["warm_up"]({name: partial(attack, 1) for name, attack in attacks.items()})
        fastest = min(probes, key=lambda name: self.time_calls(probes[name]))
        with self.start_resident(self.build_command("attack"), "pgd", steps=steps) as (ours, _):
            theirs = partial(self.time_calls, partial(attacks[fastest], steps))
            return self.compare(ours, {fastest: theirs}, count) | {"failures": failures}


def main(options: argparse.Namespace) -> None:
    torch.set_num_threads(options.threads)
    family = Family(options)
    measures = {
        "training": family.measure_training,
        "forward": family.measure_forward,
        "files": family.measure_files,
        "attack": family.measure_attack,
    }
    for task in options.tasks:
        try:
            result = measures[task]()
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the other tasks may still work
            traceback.print_exc()
            result = {"failures": [f"{type(error).__name__}: {error}".splitlines()[0]]}
        has_compiled = task in options.compile and not result.get("failures")
        is_eager_only = task in ("training", "attack") and not has_compiled
        print(json.dumps({"task": task, "eager_only": is_eager_only} | result), flush=True)


if __name__ == "__main__":
    main(argparse.Namespace(**json.loads(sys.argv[1])))
