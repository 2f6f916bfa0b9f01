"""Runs Python scripts in forks of one process, so that they share the imports.

Each argument is a script with its arguments.
"""

import gc
import importlib
import multiprocessing
import os
import runpy
import sys


def run_script(line: str) -> None:
    script, *arguments = line.split()
    sys.argv = [os.path.abspath(script), *arguments]
    sys.path[0] = os.path.dirname(sys.argv[0])
    runpy.run_path(sys.argv[0], run_name="__main__")


def main() -> int:
    gc.disable()  # the scripts are short, and a collection would copy their shared pages
    for name in "mp_trainer.export", "timm", "transformers.modeling_utils":
        importlib.import_module(name)
    failures = 0
    for line in sys.argv[1:]:
        process = multiprocessing.get_context("fork").Process(target=run_script, args=(line,))
        process.start()
        process.join()
        print(f"{line}: exit code {process.exitcode}", flush=True)
        failures += process.exitcode != 0
    return failures


if __name__ == "__main__":
    os._exit(main())  # unloading the libraries takes seconds
