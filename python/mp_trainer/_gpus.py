"""Shares an attack among this machine's GPUs, as the workers of a temporary cluster."""

import contextlib
import os
import pathlib
import socket
import subprocess
import sys
from collections.abc import Iterator

from ._process import Error, start_program

# This runs in a process of its own, because one that has initialized CUDA cannot fork.
_COUNT_GPUS = """
import ctypes
driver = ctypes.CDLL("libcuda.so.1")
count = ctypes.c_int()
driver.cuInit(0) or driver.cuDeviceGetCount(ctypes.byref(count))
print(count.value)
"""


def count_gpus() -> int:
    """Returns the number of visible GPUs, whether or not PyTorch was built for them."""
    counted = subprocess.run([sys.executable, "-I", "-S", "-c", _COUNT_GPUS], capture_output=True, check=False)
    return 0 if counted.returncode else int(counted.stdout)


@contextlib.contextmanager
def _reserve_address() -> Iterator[str]:
    """Yields a local address that a server can bind, but that the kernel assigns to no other process."""
    with socket.socket() as reservation:
        # Go's listeners set this too, and Linux lets such sockets share a port if only one listens.
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reservation.getsockname()[1]}"


@contextlib.contextmanager
def start_cluster(scratch: str) -> Iterator[str]:
    """Yields the address of a coordinator with a worker on each GPU. Only this user can connect to it."""
    folder = pathlib.Path(scratch, "cluster")
    folder.mkdir()
    # The attack uses the same credentials. Other variables are meant for other clusters.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("MP_") or name.startswith(("MP_TOKEN", "MP_TLS"))
    }

    with contextlib.ExitStack() as stack:
        address = stack.enter_context(_reserve_address())
        coordinator = ["coordinator", "--listen", address, "--http", "none", "--nats", "none", "--fail-after", "30s"]
        worker = ["worker", "--coordinator", address, "--all-gpus", "--cache", "cache", "--scratch", "."]
        log = stack.enter_context(open(folder / "log", "w"))
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": log, "cwd": folder}
        processes = [
            stack.enter_context(start_program(words, environment, scratch, **streams))
            for words in (coordinator, worker)
        ]
        try:
            yield address
        except Error as error:
            if all(process.poll() is None for process in processes):
                raise
            cause = "\n".join((folder / "log").read_text(errors="replace").splitlines()[-5:])
            raise Error(f"{error}\n{cause}\nTo use one GPU, pass device=0.", error.exit_code) from None
