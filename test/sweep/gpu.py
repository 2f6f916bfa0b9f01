"""Runs mp's GPU check for an exported network on the simulated GPU, where it must raise no alarm."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[2]


@dataclass
class GPUCheck:
    program: Path
    precisions: list[str]

    @classmethod
    def build(cls, folder: Path, precisions: list[str]) -> GPUCheck:
        program = folder.resolve() / "gpucheck"
        subprocess.run(["go", "build", "-o", program, "./test/sweep/gpucheck"], cwd=_ROOT, check=True)
        return cls(program, precisions)

    def run(self, file: str) -> tuple[int, int, list[str]]:
        """Returns the numbers of compared and of reviewed operations, and the problems."""
        environment = {name: value for name, value in os.environ.items() if name != "CUDA_VISIBLE_DEVICES"}
        environment["PRETEND_ROUNDING"] = "1"  # otherwise both devices would run the same kernels
        command = [str(_ROOT / "test/pretendgpu/run.sh"), str(self.program), file, *self.precisions]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=900, check=False)
        if done.returncode:
            return 0, 0, [f"exit code {done.returncode}: {done.stderr[-500:]}"]
        reports = [json.loads(line) for line in done.stdout.splitlines()]
        problems = [f"{r['job']}: {problem}" for r in reports for problem in r["problems"]]
        problems += [f"{r['job']}: nothing was compared" for r in reports if not r["operations"]]
        return sum(r["operations"] for r in reports), sum(r["reviewed"] for r in reports), problems
