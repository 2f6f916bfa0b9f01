"""pip's way to the wheel (PEP 517): make compiles the program, hatchling packs it, auditwheel adds the system's libraries that it needs and says on
which systems it runs.
"""

from __future__ import annotations

import os
import pathlib
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from typing import Any

import hatchling.build
from hatchling.build import build_sdist

__all__ = ["build_sdist", "build_wheel", "get_requires_for_build_wheel"]

ROOT = pathlib.Path(__file__).resolve().parents[1]
STAGED = ROOT / "build/wheel/mp_trainer"
EVERYWHERE = r"lib(c|m|dl|rt|util|pthread|resolv|gcc_s|stdc\+\+)\.so"


def get_requires_for_build_wheel(config_settings: Any = None) -> list[str]:
    """Asks for nothing, but says at once what is missing."""
    here = f"{platform.system()} {platform.machine()}"
    if here != "Linux x86_64":
        sys.exit(f"mp supports only Linux on x86-64, not {here}")
    if not shutil.which("make"):
        sys.exit("building mp requires make: install it (Debian and Ubuntu: apt-get install make)")
    missing = subprocess.run([ROOT / "scripts/setup/system.sh"], check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if missing.returncode:
        sys.exit(missing.stdout.strip())
    return []


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    compile_program()
    stage()
    with tempfile.TemporaryDirectory() as raw, tempfile.TemporaryDirectory() as repaired:
        name = hatchling.build.build_wheel(raw, config_settings)
        # libtorch comes from elsewhere: mp_trainer/libtorch.py.
        repair = [sys.executable, "-m", "auditwheel", "repair", "--exclude", "libtorch_cpu.so", "--exclude", "libc10.so", "--wheel-dir", repaired]
        subprocess.run([*repair, os.path.join(raw, name)], check=True, stdout=sys.stderr)
        (name,) = os.listdir(repaired)  # auditwheel chooses the platform tag
        os.makedirs(wheel_directory, exist_ok=True)
        shutil.move(os.path.join(repaired, name), os.path.join(wheel_directory, name))
    return name


def compile_program() -> None:
    # pip hides the build's output, so the progress bar goes straight to the terminal, if there is one.
    env = {**os.environ, "PROGRESS_TERMINAL": "/dev/tty"}
    if not (ROOT / "mp").exists():
        announce(f"compiling mp in {ROOT} (several minutes)")
        # Go compiles 30 % faster without debug information. After an earlier make, its cached packages are faster still.
        env["GOFLAGS"] = subprocess.check_output(["go", "env", "GOFLAGS"], text=True).strip() + " -gcflags=all=-dwarf=false"
    done = subprocess.run(["make", "all", "WITH_CUDA=1"], check=False, cwd=ROOT, env=env, stdout=sys.stderr)
    if done.returncode:
        sys.exit("building mp failed: see the output of make above")


def announce(text: str) -> None:
    """Tells who waits: pip shows what a build says only with -v, or once it has failed."""
    print(text, file=sys.stderr)
    try:
        with open("/dev/tty", "w") as terminal:
            terminal.write(f"\n  {text}\n")
    except OSError:
        pass  # nobody waits


def stage() -> None:
    """Lays the program and its libraries in the package's shape, where they find each other by their own place."""
    shutil.rmtree(STAGED, ignore_errors=True)
    binary, libraries = STAGED / "bin", STAGED / "lib"
    binary.mkdir(parents=True)
    libraries.mkdir()
    shutil.copy(ROOT / "mp", binary)
    place(binary / "mp", "$ORIGIN/../lib")
    for name in ("libmpops.so", "libmppixel.so", "libcgotorch.so", "libmpcuda.so"):
        shutil.copy(ROOT / "build/lib" / name, libraries)
        place(libraries / name, "$ORIGIN:$ORIGIN/../site/torch/lib")  # the latter is in the tarball
    run(ROOT / "scripts/setup/licences.sh", STAGED / "licences", *passed_on(libraries))


def passed_on(libraries: pathlib.Path) -> list[str]:
    """Others' libraries that are in the wheel: those of the system that auditwheel adds, that is all but those that any Linux has and libtorch's."""
    env = {**os.environ, "LD_LIBRARY_PATH": f"{torch_folder()}/lib"}
    needed = subprocess.run(["ldd", *libraries.iterdir()], check=False, env=env, stdout=subprocess.PIPE, text=True).stdout
    found = set(re.findall(r"=> (/\S+)", needed))
    site = torch_folder().parent
    added = sorted(f for f in found if site not in pathlib.Path(f).resolve().parents and not re.match(EVERYWHERE, os.path.basename(f)))
    return added + [str(f) for f in site.glob("nvidia/*/lib/libcudart.so.*")]  # linked into libmpcuda.so


def torch_folder() -> pathlib.Path:
    return pathlib.Path(os.environ.get("LIBTORCH") or ROOT / "build/site/torch").resolve()


def place(file: pathlib.Path, path: str) -> None:
    run("strip", file)
    run("patchelf", "--set-rpath", path, file)


def run(*command: str | pathlib.Path) -> None:
    subprocess.run(command, check=True, stdout=sys.stderr)
