"""Compares mp with PyTorch on one reduced model of every family in timm, torchvision and RobustBench. Needs mp on PATH.

It fails if a model exports and then differs, or if fewer than 97 % pass. docs/model-families.md describes the checks.
"""

import argparse
import contextlib
import gc
import io
import json
import multiprocessing
import os
import random
import re
import sys
import tempfile
import traceback
import warnings
from dataclasses import asdict
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

import torch
from comparison import Checks, Mismatch, Result, check_family
from families import CLASSES, Family, list_families
from gpu import GPUCheck
from mp_trainer.export import describe
from table import write_table
from torch import nn

_MIN_PASS_RATE = 0.97


def _check_and_store(family: Family, seed: str, checks: Checks, path: Path) -> None:
    result = Result(family.model)
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()):
        os.chdir(folder)
        try:
            check_family(family, seed, checks, result)
        except Mismatch as mismatch:
            result.reason = str(mismatch)
        except Exception:  # noqa: BLE001 - the other families still run
            result.reason = traceback.format_exc(-4)
    path.write_text(json.dumps(asdict(result)))


def _read_result(family: Family, path: Path) -> Result:
    return Result(**json.loads(path.read_text())) if path.exists() else Result(family.model, "not run")


def _count_cpu_seconds() -> float:
    return sum(os.times()[:4])


def _run_families(families: dict[str, Family], folder: Path, options: argparse.Namespace) -> dict[str, Result]:
    """Runs the families that have no result in the folder, in random order, and then those that did not pass."""
    seed = options.seed
    gpu = GPUCheck.build(folder, options.gpu_check.split(",")) if options.gpu_check else None
    checks = Checks(pytorch=not options.only_gpu_check, gpu=gpu)
    # A pass with other checks does not count.
    suffix = f"{seed}{'-only' if options.only_gpu_check else ''}{'-' + options.gpu_check if gpu else ''}"
    paths = {name: folder.resolve() / f"{name.replace('/', '-')}-{suffix}.json" for name in families}
    results = {name: _read_result(family, paths[name]) for name, family in families.items()}
    pending = [
        name for name in random.Random(seed).sample(list(families), len(families)) if results[name].status != "passed"
    ]
    running: dict[Any, BaseProcess] = {}  # by sentinel

    def collect_next() -> None:
        process = running.pop(wait(running)[0])
        process.join()
        name = process.name
        r = results[name] = (
            Result(families[name].model, reason="Python crashed")
            if process.exitcode
            else _read_result(families[name], paths[name])
        )
        errors = " ".join(f"{error:.0e}" for error in r.errors.values())
        print(
            f"[{_count_cpu_seconds():.0f} CPU s] {name} ({', '.join(r.wrappers)}): {r.status} {errors} {r.reason}",
            flush=True,
        )

    for name in sorted(pending, key=lambda name: paths[name].exists()):
        if _count_cpu_seconds() > 60 * options.minutes:
            break
        # A forked process isolates the family without importing torch again.
        process = multiprocessing.get_context("fork").Process(
            target=_check_and_store, name=name, args=(families[name], f"{seed}/{name}", checks, paths[name])
        )
        process.start()
        running[process.sentinel] = process
        if len(running) >= options.jobs:
            collect_next()
    while running:
        collect_next()
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="regular expression that selects families, such as timm/swin")
    parser.add_argument("--seed", type=int, default=0, help="selects the wrappers, weights and images")
    parser.add_argument(
        "--results", type=Path, help="folder that keeps the results; a family that has passed there does not run again"
    )
    parser.add_argument(
        "--minutes", type=float, default=float("inf"), help="CPU time after which no further family starts"
    )
    parser.add_argument("--jobs", type=int, default=1, help="number of families that run concurrently")
    parser.add_argument("--robustbench", help="folder in which that package is installed")
    parser.add_argument("--table", type=Path, help="Markdown file whose section Results is rewritten")
    parser.add_argument(
        "--gpu-check", help="precisions, such as fp32,bf16, in which to run the GPU check on the simulated GPU"
    )
    parser.add_argument("--only-gpu-check", action="store_true", help="omit the comparison with PyTorch")
    options = parser.parse_args()
    if options.only_gpu_check and (options.table or not options.gpu_check):
        parser.error("--only-gpu-check needs --gpu-check, and has no results for --table")
    sys.path += [os.path.abspath(options.robustbench)] if options.robustbench else []
    families = {name: family for name, family in list_families().items() if re.search(options.only, name)}
    if not families:
        parser.error(f"no family matches {options.only}")
    warnings.simplefilter("ignore")
    os.environ["CUDA_VISIBLE_DEVICES"] = ""  # DataParallel would move the model
    torch.set_num_threads(1)
    describe(nn.Sequential(nn.Conv2d(3, CLASSES, 16), nn.Flatten()), 16, 3)  # the first trace imports much of torch
    gc.disable()  # the forked processes are short-lived, and a collection would copy their shared pages
    with tempfile.TemporaryDirectory() as scratch:
        folder = options.results or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        results = _run_families(families, folder, options)
    if options.table:
        write_table(options.table, results, options.seed)
    passed, refused, failed = (
        sum(r.status == status for r in results.values()) for status in ("passed", "refused", "failed")
    )
    print(f"{passed} of {len(results)} families pass, {refused} are refused and {failed} fail (seed {options.seed})")
    if options.gpu_check:
        compared = sum(r.gpu_operations for r in results.values())
        reviewed = sum(r.gpu_reviewed for r in results.values())
        print(f"the GPU check compared {compared} operations, and reviewed {reviewed} of them")
    return int(failed > 0 or passed < _MIN_PASS_RATE * len(results))


if __name__ == "__main__":
    sys.exit(main())
