"""Finds libtorch, of the version that mp is compiled for: that of a torch which is installed beside it, or one of its
own in the user's cache, which pip fetches once. A torch of another version is left alone.
"""

import contextlib
import fcntl
import glob
import os
import re
import shutil
import sys
import tempfile
import zipfile
from collections.abc import Iterator

from .wheels import DownloadError, download

VERSION = "2.11.0"
CUDA = 13  # the major version of the libtorch that is downloaded
HERE = os.path.dirname(os.path.abspath(__file__))

# What to fetch, and how many bytes it takes while pip's wheels lie beside what is in them.
CPU = (["libtorch.txt"], 2.0e9)
GPU = (["libtorch.txt", "gpu.txt"], 9.0e9)

# Of the wheels only this is kept. torch's CUDA libraries are for machines with a GPU.
KEPT = re.compile(
    r"torch/lib/lib(c10|gomp|torch_cpu)\.so|torch/version\.py|nvidia/.*\.so|"
    r"[^/]*\.dist-info/.*(licen[sc]e|notice|copying)",
    re.IGNORECASE,
)
KEPT_FOR_GPU = re.compile(r"torch/lib/lib(c10_cuda|torch_cuda|torch_cuda_linalg|torch_nvshmem|caffe2_nvrtc)\.so")

INSTEAD = f"or install torch=={VERSION} from PyPI and mp in an environment of their own"


class Unavailable(Exception):
    """There is no libtorch, and why."""


def folder() -> str:
    """The folder of libtorch's libraries."""
    return there() or fetch()


def there() -> str | None:
    """The same, where nothing must be fetched."""
    return installed() or own(gpu=True) or (None if can_run_cuda() else own(gpu=False))


def installed() -> str | None:
    """The libraries of the torch that this Python imports, if it is of our version and, with a GPU, built for CUDA.

    It is not imported.
    """
    from importlib.util import find_spec

    spec = find_spec("torch")
    for place in (spec and spec.submodule_search_locations) or []:
        try:
            with open(os.path.join(place, "version.py"), encoding="utf-8") as f:
                text = f.read()
        except OSError:
            continue
        libraries = os.path.join(place, "lib")
        version = re.search(r"^__version__ = ['\"]([0-9.]+)", text, re.MULTILINE)
        cuda = (
            re.search(r"^cuda\b.*= ['\"](\d+)\.", text, re.MULTILINE)
            if os.path.exists(os.path.join(libraries, "libtorch_cuda.so"))
            else None
        )
        if (
            version
            and version[1] == VERSION
            and os.path.exists(os.path.join(libraries, "libtorch_cpu.so"))
            and suits_gpu(int(cuda[1]) if cuda else None)
        ):
            return libraries
    return None


def suits_gpu(cuda: int | None) -> bool:
    """Whether an installed build for this major version of CUDA, or for none, is at least as good as a download."""
    if cuda == CUDA or not can_run_cuda():
        return True
    with contextlib.suppress(Unavailable):
        if own(gpu=True):  # earlier runs used it, and another cuBLAS may round differently
            return False
    return cuda == 12


def can_run_cuda() -> bool:
    """Whether there is a GPU, and its driver is not known to be too old."""
    return has_gpu() and (driver_cuda() or CUDA) >= CUDA


def driver_cuda() -> int | None:
    """The newest major version of CUDA that the driver runs, if it is known. This does not initialize the driver."""
    import ctypes

    version = ctypes.c_int(0)
    with contextlib.suppress(OSError, AttributeError):
        ctypes.CDLL("libcuda.so.1").cuDriverGetVersion(ctypes.pointer(version))
    return version.value // 1000 or None


def has_gpu() -> bool:
    """Whether NVIDIA's driver has a GPU for this process, without loading the driver where device files suffice."""
    if glob.glob("/dev/nvidia[0-9]*"):
        return True
    if not os.path.exists("/dev/dxg"):
        return False
    import ctypes

    try:  # WSL2 has /dev/dxg for the graphics of any vendor
        return ctypes.CDLL("libcuda.so.1").cuInit(0) == 0
    except OSError:
        return False


def cache() -> str:
    home = os.environ.get("XDG_CACHE_HOME") or os.path.join(os.path.expanduser("~"), ".cache")
    if not os.path.isabs(home):  # a service's user, or one that a container does not know
        raise Unavailable(f"no home folder to cache libtorch {VERSION} in: set XDG_CACHE_HOME to a folder, {INSTEAD}")
    return os.path.join(home, "mp-trainer")


def own_folder(gpu: bool) -> str:
    return os.path.join(cache(), f"libtorch-{VERSION}" + ("-gpu" if gpu else ""))


def own(gpu: bool) -> str | None:
    """The libraries that were fetched before. Their folder has its name only once it is complete."""
    libraries = os.path.join(own_folder(gpu), "torch", "lib")
    return libraries if os.path.isdir(libraries) else None


def fetch() -> str:
    """Brings libtorch into the user's cache. Of several processes one does, and the others wait."""
    gpu = can_run_cuda()
    if has_gpu() and not gpu:
        print(
            f"NVIDIA's driver runs CUDA {driver_cuda()}, so CUDA {CUDA} is not downloaded. "
            "To use the GPU, install driver 580 or newer, "
            f"or a CUDA 12 build of torch=={VERSION} in the same environment; otherwise pass --cpu.",
            file=sys.stderr,
        )
    target = own_folder(gpu)
    lists, space = GPU if gpu else CPU
    try:
        os.makedirs(cache(), exist_ok=True)
        with locked(target + ".lock"):
            if found := own(gpu):
                return found
            for left in glob.glob(glob.escape(target) + ".part-*"):  # of a process that was killed
                shutil.rmtree(left, ignore_errors=True)
            free = shutil.disk_usage(cache()).free
            if free < space:
                raise Unavailable(
                    f"libtorch {VERSION} needs {space / 1e9:.0f} GB in {cache()}, "
                    f"but only {free / 1e9:.1f} GB are free: "
                    f"free some space, set XDG_CACHE_HOME to a folder on another disk, {INSTEAD}"
                )
            print(
                f"downloading libtorch {VERSION}{' with CUDA' if gpu else ''} to {target} (first run only)",
                file=sys.stderr,
            )
            with tempfile.TemporaryDirectory(prefix=os.path.basename(target) + ".part-", dir=cache()) as work:
                wheels, unpacked = os.path.join(work, "wheels"), os.path.join(work, "unpacked")
                download([os.path.join(HERE, name) for name in lists], wheels)
                unpack(wheels, unpacked, gpu)
                os.rename(unpacked, target)
    except DownloadError as e:
        raise Unavailable(f"cannot download libtorch {VERSION}: {e}, {INSTEAD}") from e
    except OSError as e:
        raise Unavailable(
            f"cannot store libtorch {VERSION} in {cache()}: {e.strerror or e}: "
            f"set XDG_CACHE_HOME to another folder, {INSTEAD}"
        ) from e
    return own(gpu) or target


@contextlib.contextmanager
def locked(path: str) -> Iterator[None]:
    is_read_only = os.path.exists(path) and not os.access(path, os.W_OK)  # a colleague's, which can still be locked
    with open(path, "r" if is_read_only else "w") as f:
        try:
            fcntl.flock(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"waiting for another mp process to download libtorch {VERSION}", file=sys.stderr)
            fcntl.flock(f, fcntl.LOCK_EX)
        yield


def unpack(wheels: str, out: str, gpu: bool) -> None:
    """Takes the libraries and their licences out of the wheels, and removes these."""
    for wheel in sorted(glob.glob(os.path.join(glob.escape(wheels), "*.whl"))):
        with zipfile.ZipFile(wheel) as z:
            for entry in z.infolist():
                if KEPT.match(entry.filename) or gpu and KEPT_FOR_GPU.match(entry.filename):
                    z.extract(entry, out)
        os.remove(wheel)
