#!/usr/bin/env python3
"""Compares mp with PyTorch, onnxruntime and torchattacks on ten families of networks at 224 px.

It prints a Markdown table per instruction set, and runs on any CPU, which should be idle unless --cpu-time is given.
The causes of failures follow it. Exit status 1: a task has no ratio, or with --check a target was missed.
"""

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from benchmarks import ROOT, busy_cores, cpu

HERE = pathlib.Path(__file__).resolve().parent
NETWORKS = [  # a small member of each family, and what it exercises
    "resnet18",  # dense convolutions
    "squeezenet1_1",  # concatenation, no normalization
    "regnety_002",  # grouped convolutions
    "mobilenetv3_small_100",  # depthwise convolutions, hardswish
    "efficientnet_b0",  # squeeze-and-excitation, SiLU
    "shufflenet_v2_x1_0",  # channel shuffle
    "convnext_atto",  # large kernels, layer norm
    "poolformer_s12",  # average pooling, group norm
    "mobilevit_xxs",  # convolutions with attention
    "vit_tiny_patch16_224",  # attention
]
TARGETS = {"training": 1.5, "forward": 1.2, "files": 1.2, "attack": 2.0}  # of the geometric mean
LOWEST = 1.0  # the target for every network
ONNX_TASKS = ("forward", "files")
AVX2_LIMITS = {"ATEN_CPU_CAPABILITY": "avx2", "ONEDNN_MAX_CPU_ISA": "AVX2", "MKL_ENABLE_INSTRUCTIONS": "AVX2"}
SETTINGS = ("batch_size", "files", "steps", "threads", "cpu_time")  # results are comparable only if these agree

Results = dict[str, dict[str, Any]]  # by network and task


def list_instruction_sets() -> list[str]:
    """Returns this CPU's, the widest first."""
    flags = pathlib.Path("/proc/cpuinfo").read_text().split()
    return [name for flag, name in (("avx512vl", "avx512"), ("avx2", "avx2")) if flag in flags] or ["baseline"]


def build_avx512_filter(cache: pathlib.Path) -> str:
    """Returns the library that limits onnxruntime to AVX2, or "" if this machine cannot use it."""
    library = str(cache / "hideavx512.so")
    subprocess.run(["g++", "-O1", "-shared", "-fPIC", HERE / "csrc/hideavx512.cc", "-o", library], check=True)
    return library if subprocess.run(["env", f"LD_PRELOAD={library}", "true"], check=False).returncode == 0 else ""


def measure(args: argparse.Namespace, instructions: str) -> Results:
    """Returns the results, each of which is stored at once. That of a failed task has no ratio."""
    path, settings = args.cache / f"results-{instructions}.json", {name: getattr(args, name) for name in SETTINGS}
    stored = json.loads(path.read_text()) if args.resume and path.exists() else {"settings": settings, "results": {}}
    if stored["settings"] != settings:
        sys.exit(f"{path} was measured with {stored['settings']}: use these settings, or leave --resume out")
    env = {name: value for name, value in os.environ.items() if name not in AVX2_LIMITS}
    env |= {
        "TORCHINDUCTOR_CACHE_DIR": str(args.cache / f"inductor-{instructions}"),
        "TORCHINDUCTOR_COMPILE_THREADS": str(args.threads),
    }
    env.setdefault("TORCHATTACKS", str(ROOT / "build/torchattacks"))
    tasks, preload, storing = args.tasks, "", threading.Lock()
    if instructions != list_instruction_sets()[0]:
        env |= AVX2_LIMITS
        if not (preload := build_avx512_filter(args.cache)):
            print("skipping inference with AVX2: this machine cannot hide AVX-512 from onnxruntime", file=sys.stderr)
            tasks = [task for task in tasks if task not in ONNX_TASKS]
    results: Results = {network: stored["results"].setdefault(network, {}) for network in args.networks}

    def store(network: str, result: dict[str, Any]) -> None:
        with storing:
            results[network][result["task"]] = result
            path.with_suffix(".tmp").write_text(json.dumps(stored))
            path.with_suffix(".tmp").replace(path)
            outcome = f"{result['ratio']:.2f} times {result['peer']}" if "ratio" in result else "failed"
            print(f"{instructions} {network} {result['task']}: {outcome}", file=sys.stderr)

    def measure_network(network: str) -> None:
        missing = [task for task in tasks if not is_complete(results[network].get(task, {}), args.compile)]
        if not missing:
            return
        options = json.dumps(vars(args) | {"network": network, "tasks": missing, "preload": preload}, default=str)
        with subprocess.Popen([args.python, HERE / "family.py", options], stdout=subprocess.PIPE, env=env) as process:
            for result in map(json.loads, process.stdout or ()):
                store(network, result)
                missing.remove(result["task"])
        for task in missing:
            store(network, {"task": task, "failures": [f"family.py exited with status {process.returncode}"]})

    with ThreadPoolExecutor(args.jobs) as pool:
        list(pool.map(measure_network, results))
    return results


def is_complete(result: dict[str, Any], compiled_tasks: list[str]) -> bool:
    return "ratio" in result and not (result.get("eager_only") and result["task"] in compiled_tasks)


def format_ratio(result: dict[str, Any]) -> str:
    if "ratio" not in result:
        return "failed"
    return f"{result['ratio']:.2f}" + (" (eager)" if result.get("eager_only") else "")


def format_column(results: Results, task: str) -> list[str]:
    """Returns a task's title, its ratios, their geometric mean and minimum, and the verdict."""
    ratios = [tasks[task]["ratio"] for tasks in results.values() if "ratio" in tasks.get(task, {})]
    cells = [format_ratio(tasks[task]) if task in tasks else "" for tasks in results.values()]
    if len(ratios) < len(results):
        return [task, *cells, "", "", "incomplete"]
    mean, lowest = statistics.geometric_mean(ratios), min(ratios)
    verdict = "met" if mean >= TARGETS[task] and lowest >= LOWEST else "missed"
    return [task, *cells, f"{mean:.2f}", f"{lowest:.2f}", f"{TARGETS[task]}, {verdict}"]


def format_table(results: Results, tasks: list[str]) -> str:
    columns = [
        ["network", *results, "**geometric mean**", "**minimum**", "target"],
        *(format_column(results, task) for task in tasks),
    ]
    header, *rows = (f"| {' | '.join(row)} |" for row in zip(*columns, strict=True))
    return "\n".join([header, "|---" * len(columns) + "|", *rows])


def select_results(results: Results, tasks: list[str]) -> list[tuple[str, dict[str, Any]]]:
    """Returns each network with each of its results for these tasks."""
    return [(network, own[task]) for network, own in results.items() for task in tasks if task in own]


def parse_count(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError("must be a positive integer")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add, available, compilable = parser.add_argument, list_instruction_sets(), ["training", "attack"]
    add("--networks", nargs="+", default=NETWORKS, help="names in timm or torchvision")
    add("--tasks", nargs="+", choices=list(TARGETS), default=list(TARGETS), help="columns of the table")
    add(
        "--instructions",
        nargs="+",
        choices=available,
        default=available,
        help="instruction sets, to which every library is limited",
    )
    add(
        "--compile",
        nargs="*",
        choices=compilable,
        default=["training"],
        help="tasks that also try torch.compile, for minutes per network",
    )
    add("--batch-size", type=parse_count, default=8, help="images per batch")
    add("--files", type=parse_count, default=200, help="JPEG files to classify")
    add("--steps", type=parse_count, default=5, help="steps of PGD")
    add("--repetitions", type=parse_count, default=7, help="maximum pairs of measurements")
    add("--task-seconds", type=float, default=15, help="time after which a task starts no further pair")
    add("--seconds", type=float, default=0.3, help="minimum duration of a measurement")
    add("--cpu-time", action="store_true", help="compare the CPU time of one thread, which other load affects less")
    add("--jobs", type=parse_count, default=1, help="networks to measure at once, with --cpu-time")
    add(
        "--cache",
        type=lambda path: pathlib.Path(path).resolve(),
        default=ROOT / "build/ratios",
        help="folder for networks, compiled code and results",
    )
    add("--resume", action="store_true", help="keep the results in the cache, and measure only the missing ones")
    add("--check", action="store_true", help="fail if a target is missed")
    add("--mp", type=os.path.abspath, default=ROOT / "mp", help="program to measure")
    add("--python", default=ROOT / "build/pretrained/bin/python", help="interpreter with the peers")
    args = parser.parse_args()
    if args.jobs > 1 and not args.cpu_time:
        parser.error("--jobs requires --cpu-time")
    args.threads = 1 if args.cpu_time else len(os.sched_getaffinity(0))
    return args


def main() -> int:
    args, status = parse_arguments(), 0
    args.cache.mkdir(parents=True, exist_ok=True)
    if not args.cpu_time and (load := busy_cores()) > 0.25:
        print(f"warning: other processes use {load:.1f} cores: stop them, or add --cpu-time", file=sys.stderr)
    for instructions in args.instructions:
        results = measure(args, instructions)
        table = format_table(results, args.tasks)
        print(
            f"Ratios with {instructions} on {cpu()[0]}, "
            f"by {'CPU time' if args.cpu_time else 'elapsed time'}:\n\n{table}\n",
            flush=True,
        )
        shown = select_results(results, args.tasks)
        for network, result in shown:
            for failure in result.get("failures", []):
                print(f"- {network} {result['task']}: {failure}", flush=True)

        has_failed = any("ratio" not in result for _, result in shown)
        if has_failed or (args.check and "missed" in table):
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
