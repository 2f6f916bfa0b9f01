"""Starts the program, with libtorch beside it."""

import os
import shutil
import sys
from typing import NoReturn

HERE = os.path.dirname(os.path.abspath(__file__))


def program() -> str:
    """The path of the command `mp` of this installation, for subprocess."""
    from importlib import metadata

    try:
        files = metadata.distribution("mp-trainer").files or []
    except metadata.PackageNotFoundError:
        files = []
    commands = [
        os.path.realpath(str(f.locate()))
        for f in files
        if f.parts[-2:] == ("bin", "mp") and "mp_trainer" not in f.parts
    ]
    commands.append(os.path.join(os.path.dirname(HERE), "bin", "mp"))  # pip install --target
    commands.append(shutil.which("mp") or "")  # a checkout
    for command in commands:
        if os.access(command, os.X_OK):
            return command
    raise FileNotFoundError(
        "the mp command of this installation is missing: reinstall mp-trainer, or run `python -m mp_trainer`"
    )


def main() -> NoReturn:
    """Becomes mp, with the arguments of this process."""
    from . import libtorch

    binary = os.path.join(HERE, "bin", "mp")
    if not os.path.exists(binary):
        sys.exit(f"mp: {binary} is missing: install mp-trainer from its wheel, or with `pip install .` in a checkout")
    try:
        if sys.argv[1:2] in (["__complete"], ["__completeNoDesc"]) and not libtorch.there():
            sys.exit(1)  # the tab key does not start a download
        folder = libtorch.folder()
    except libtorch.Unavailable as e:
        sys.exit(f"mp: {e}")
    except KeyboardInterrupt:
        sys.exit(130)
    # Processes that mp starts inherit it. torch itself finds its libraries in another way, so that those of another
    # version stay apart.
    others = os.environ.get("LD_LIBRARY_PATH")
    os.environ["LD_LIBRARY_PATH"] = folder + (":" + others if others else "")
    os.environ["MPTRAINER_PYTHON"] = sys.executable  # for mp export, also where the environment is not activated
    os.execv(binary, ["mp", *sys.argv[1:]])
