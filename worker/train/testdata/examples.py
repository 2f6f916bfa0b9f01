"""Serves method_examples_test.go in one process: prints the traces of examples/methods, reads mp's runs, and prints the
results of example_loops.py.

The arguments are the number of steps of the ten-step attacks, and a pattern of the examples' names.
"""

import inspect
import json
import pathlib
import runpy
import sys
import tempfile
import warnings

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "python"))
import example_loops
import torch
from mp_trainer import export_method


def trace(source: pathlib.Path, attack_steps: int) -> str:
    method = runpy.run_path(str(source))[source.stem]
    steps = inspect.signature(method).parameters.get("steps")
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the test reads them from the file
        path = pathlib.Path(folder, "method.json")
        export_method(
            method,
            path,
            {"steps": attack_steps} if steps and steps.default == 10 else {},
            classes=10,
            channels=3,
            image_size=16,
        )
        return path.read_text()


if __name__ == "__main__":
    torch.set_num_threads(1)
    attack_steps = int(sys.argv[1])
    print(
        json.dumps(
            {source.stem: trace(source, attack_steps) for source in ROOT.glob(f"examples/methods/{sys.argv[2]}.py")}
        ),
        flush=True,
    )
    torch.set_default_dtype(torch.float64)
    request = json.load(sys.stdin)
    json.dump(
        {
            name: example_loops.train(name, case, request["teacher"], attack_steps)
            for name, case in request["runs"].items()
        },
        sys.stdout,
    )
