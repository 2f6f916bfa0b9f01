"""Runs a module for the mp command: python -m mp_trainer.tool PACKAGES MODULE ARGUMENTS. Bad input exits with 64, after a last line that explains it."""

import runpy
import sys
from importlib.util import find_spec

if __name__ == "__main__":
    packages, module = sys.argv.pop(1).split(","), sys.argv.pop(1)
    missing = [name for name in packages if find_spec(name) is None]
    try:
        if missing:
            raise ValueError(f"this needs Python packages that are not installed: run `{sys.executable} -m pip install {' '.join(missing)}`")
        runpy.run_module(f"mp_trainer.{module}", run_name="__main__")
    except ValueError as error:
        sys.stdout.flush()
        print("\n" + str(error).strip().partition("\n")[0], file=sys.stderr)
        sys.exit(64)
