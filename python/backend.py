"""The build backend (PEP 517): make compiles the program, and hatchling packs it.

The wheel includes the C++ runtime and libjpeg. mp_trainer/libtorch.py finds libtorch.
"""

import contextlib
import os
import pathlib
import platform
import re
import shutil
import subprocess
import sys
from typing import Any

import hatchling.build
from hatchling.build import build_sdist

__all__ = ["build_sdist", "build_wheel", "get_requires_for_build_wheel"]

ROOT = pathlib.Path(__file__).resolve().parents[1]
STAGED = ROOT / "build/wheel/mp_trainer"
BUILT = ROOT / "build/lib"
CPU_LIBRARIES = ("libmpops.so", "libmppixel.so", "libcgotorch.so")
SYSTEM_LIBRARIES = r"lib(?:stdc\+\+|gcc_s|jpeg)\.so\S*"


def get_requires_for_build_wheel(config_settings: Any = None) -> list[str]:
    """Requires no further packages, but reports missing tools before the build starts."""
    here = f"{platform.system()} {platform.machine()}"
    if here != "Linux x86_64":
        sys.exit(f"mp supports only Linux on x86-64, not {here}")
    check_tools()
    return []


def check_tools() -> None:
    """Root may install the missing tools only if a terminal can show that, because pip hides the build's output."""
    command = [str(ROOT / "scripts/setup/system.sh")]
    with contextlib.ExitStack() as stack:
        try:
            terminal = stack.enter_context(open("/dev/tty", "w"))
        except OSError:
            terminal = None
            command.append("check")
        result = subprocess.run(command, check=False, stdout=terminal, stderr=subprocess.PIPE, text=True)
    if result.returncode:
        sys.exit(result.stderr.strip())


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    check_tools()  # with --no-build-isolation, pip skips get_requires_for_build_wheel
    stage_files(compile_program())
    os.makedirs(wheel_directory, exist_ok=True)
    return hatchling.build.build_wheel(wheel_directory, config_settings)


def compile_program() -> str | None:
    """Returns the output of the CUDA build if that failed.

    With a GPU, `make all` includes CUDA, so the failure is fatal.
    """
    # pip hides the build's output, so the progress bar goes straight to the terminal, if there is one.
    env = {**os.environ, "PROGRESS_TERMINAL": "/dev/tty"}
    if not (ROOT / "mp").exists():
        announce(f"compiling mp in {ROOT} (several minutes)")
        # Go compiles 30 % faster without debug information. After an earlier make, its cached packages are faster
        # still.
        env["GOFLAGS"] = (
            subprocess.check_output(["go", "env", "GOFLAGS"], text=True).strip() + " -gcflags=all=-dwarf=false"
        )
    if subprocess.run(["make", "all"], check=False, cwd=ROOT, env=env, stdout=2).returncode:
        sys.exit("building mp failed: see the output of make above")
    cuda = subprocess.run(
        ["make", "cuda"],
        check=False,
        cwd=ROOT,
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    )
    sys.stderr.write(cuda.stdout)
    if cuda.returncode == 0:
        return None
    announce("the CUDA build failed, so mp is installed without its GPU kernels: see `mp doctor`")
    return cuda.stdout


def announce(text: str) -> None:
    """Also prints to the terminal, because pip shows a build's output only with -v, or once it has failed."""
    print(text, file=sys.stderr)
    with contextlib.suppress(OSError), open("/dev/tty", "w") as terminal:
        terminal.write(f"\n  {text}\n")


def find_system_libraries() -> list[pathlib.Path]:
    listed = subprocess.check_output(["ldd", ROOT / "mp"], text=True)
    return [pathlib.Path(path) for path in re.findall(rf"{SYSTEM_LIBRARIES} => (/\S+)", listed)]


def site_folder() -> pathlib.Path:
    return pathlib.Path(os.environ.get("LIBTORCH") or ROOT / "build/site/torch").resolve().parent


def stage_files(cuda_failure: str | None) -> None:
    """Copies the program and its libraries into the package's layout, where they find each other by relative paths."""
    shutil.rmtree(STAGED, ignore_errors=True)
    system_libraries = find_system_libraries()
    stage_binary(ROOT / "mp", "bin", ["$ORIGIN/../lib"])
    # A path is not searched for, so that an older library in LD_LIBRARY_PATH cannot take its place.
    for path in system_libraries:
        run("patchelf", "--add-needed", f"$ORIGIN/../lib/{path.name}", STAGED / "bin/mp")

    rpath = ["$ORIGIN", "$ORIGIN/../site/torch/lib"]  # the second is in the tarball
    for path in [*(BUILT / name for name in CPU_LIBRARIES), *system_libraries]:
        stage_binary(path, "lib", rpath)
    if cuda_failure is None:
        stage_binary(BUILT / "libmpcuda.so", "lib", rpath)
    else:
        (STAGED / "lib/libmpcuda.log").write_text(cuda_failure, encoding="utf-8")  # for mp doctor

    stage_licenses(*site_folder().glob("nvidia/*/lib/libcudart.so.*"))  # linked into libmpcuda.so
    try:
        stage_licenses(*system_libraries)
    except subprocess.CalledProcessError:  # neither dpkg nor rpm knows them
        announce("do not distribute this build of mp: it lacks the licence of libstdc++, libgcc or libjpeg")


def stage_binary(source: pathlib.Path, folder: str, rpath: list[str]) -> None:
    (STAGED / folder).mkdir(parents=True, exist_ok=True)
    copy = shutil.copy(source, STAGED / folder)
    strip = subprocess.check_output(["g++", "-print-prog-name=strip"], text=True).strip()  # conda's is not on PATH
    run(strip, copy)
    run("patchelf", "--set-rpath", ":".join(rpath), copy)


def stage_licenses(*libraries: pathlib.Path) -> None:
    run(ROOT / "scripts/setup/licences.sh", STAGED / "licences", *libraries)


def run(*command: str | pathlib.Path) -> None:
    subprocess.run(command, check=True, stdout=2)
