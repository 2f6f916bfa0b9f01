"""Runs a module for the mp command: python -m mp_trainer.tool PACKAGES MODULE ARGUMENTS.

Bad input exits with 64, after a last line that explains it.
"""

import re
import runpy
import sys
from importlib.util import find_spec

_MAX_MESSAGE = 500


def explain(error: BaseException) -> str:
    """An exception as one line.

    A ValueError is taken to be written for the user; for others, the first cause says most.
    """
    if isinstance(error, ValueError) and str(error).strip():
        return str(error).strip().partition("\n")[0]
    while error.__cause__ is not None:
        error = error.__cause__
    text = " ".join(re.sub(r"\x1b\[[0-9;]*m", "", str(error)).split())
    return f"{type(error).__name__}: {text[:_MAX_MESSAGE]}{'...' if len(text) > _MAX_MESSAGE else ''}"


def main() -> int:
    packages, module = sys.argv.pop(1).split(","), sys.argv.pop(1)
    missing = [name for name in packages if find_spec(name) is None]
    try:
        if missing:
            raise ValueError(
                "this needs Python packages that are not installed: "
                f"run `{sys.executable} -m pip install {' '.join(missing)}`"
            )
        runpy.run_module(f"mp_trainer.{module}", run_name="__main__")
    except Exception as error:  # noqa: BLE001 - the libraries reject a model with errors of any type
        sys.stdout.flush()
        print("\n" + explain(error), file=sys.stderr)
        is_system_error = isinstance(error, MemoryError) or isinstance(error, OSError) and error.errno is not None
        return 1 if is_system_error else 64
    return 0


if __name__ == "__main__":
    sys.exit(main())
