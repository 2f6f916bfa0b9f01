"""Downloads for make, with only those of the user's pip settings that mp_trainer.wheels keeps.

fetch.py pip ARGUMENT...    run pip of this Python
fetch.py unpack LIST DIR    download the wheels of LIST and extract libtorch and CUDA into DIR
fetch.py download LIST DIR  download the wheels of LIST into DIR
fetch.py check LIST         report which wheels the index has; exit status 1 if some are missing, 75 if all are
"""

from __future__ import annotations

import os
import pathlib
import re
import subprocess
import sys
import tempfile
import zipfile
from concurrent.futures import ThreadPoolExecutor

from mp_trainer import wheels

# bin/p: protoc
EXTRACTED = re.compile(
    r"(torch|torchgen|functorch|nvidia)/(?!bin/p|test/)|torch-[^/]*/METADATA|"
    r"[^/]*/licenses/(LICENSE|NOTICE|License.txt)"
)
PIP = [sys.executable, "-m", "pip"]


def unpack(requirements: str, out: str) -> None:
    os.makedirs(out, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="wheels.", dir=out) as folder:  # /tmp may be smaller than CUDA
        wheels.download([requirements], folder, quiet=True)
        for wheel in sorted(pathlib.Path(folder).glob("*.whl")):
            with zipfile.ZipFile(wheel) as archive:
                for entry in archive.infolist():
                    if EXTRACTED.match(entry.filename):
                        path = archive.extract(entry, out)
                        if mode := entry.external_attr >> 16:
                            os.chmod(path, mode | 0o200)
            wheel.unlink()


def available(name: str, version: str) -> bool:
    command = [*PIP, "index", "versions", name, *wheels.platform_options()]
    listed = subprocess.run(
        command, check=False, env={**wheels.pip_environment(), "PIP_QUIET": "0"}, capture_output=True, text=True
    ).stdout
    versions = re.search(r"^Available versions: (.*)", listed, re.MULTILINE)
    return versions is not None and version in versions[1].split(", ")


def check(requirements: str) -> int:
    pins = re.findall(r"^([\w-]+)===(\S+)", pathlib.Path(requirements).read_text(), re.MULTILINE)
    with ThreadPoolExecutor(len(pins)) as pool:  # each query is slow
        found = list(pool.map(lambda pin: available(*pin), pins))
    for (name, version), ok in zip(pins, found):
        print(f"{'found' if ok else 'missing':8} {name}=={version}")
    return 0 if all(found) else 1 if any(found) else 75


def main(command: str = "", *arguments: str) -> int | str:
    try:
        if command == "pip":
            return subprocess.run([*PIP, *arguments], check=False, env=wheels.pip_environment()).returncode
        if command == "check":
            return check(*arguments)
        if command == "download":
            wheels.download([arguments[0]], arguments[1], quiet=True)
            return 0
        if command == "unpack":
            unpack(*arguments)
            return 0
    except wheels.DownloadError as e:
        instead = (
            ", or use an installed torch 2.11.0: make LIBTORCH=.../site-packages/torch"
            if arguments[0].endswith("/libtorch.txt")
            else ""
        )
        return f"download failed: {e}{instead}"
    return __doc__


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
