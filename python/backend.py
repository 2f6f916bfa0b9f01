"""The build backend (PEP 517): make compiles the program, and hatchling packs it.

Where it can, auditwheel then makes the wheel portable by adding
the system's libraries. Otherwise the wheel uses them in place, like any other package that pip compiles.
"""

import contextlib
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
BUILT = ROOT / "build/lib"
CPU_LIBRARIES = ("libmpops.so", "libmppixel.so", "libcgotorch.so")
SYSTEM_FOLDERS = ("/lib/", "/lib64/", "/usr/lib/", "/usr/lib64/")
MANYLINUX_LIBRARIES = r"lib(c|m|dl|rt|util|pthread|resolv|gcc_s|stdc\+\+)\.so"  # auditwheel does not bundle these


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
    cuda_failure = compile_program()
    dependencies = find_dependencies()
    private_folders = list_private_folders(dependencies)
    stage_files(private_folders, cuda_failure)
    os.makedirs(wheel_directory, exist_ok=True)
    if private_folders:
        reason = f"it uses libraries in {', '.join(private_folders)}"
    else:
        try:
            return build_portable_wheel(wheel_directory, config_settings, dependencies)
        except subprocess.CalledProcessError:  # a distribution that is unknown to licences.sh, or newer than auditwheel
            reason = "the system's libraries could not be bundled"
    announce(f"this build of mp runs only on this machine, because {reason}")
    return hatchling.build.build_wheel(wheel_directory, config_settings)


def build_portable_wheel(wheel_directory: str, config_settings: Any, dependencies: list[str]) -> str:
    stage_licenses([path for path in dependencies if not re.match(MANYLINUX_LIBRARIES, os.path.basename(path))])
    with tempfile.TemporaryDirectory() as raw, tempfile.TemporaryDirectory() as repaired:
        name = hatchling.build.build_wheel(raw, config_settings)
        # libtorch comes from elsewhere: mp_trainer/libtorch.py.
        excluded = ["--exclude", "libtorch_cpu.so", "--exclude", "libc10.so"]
        run(sys.executable, "-m", "auditwheel", "repair", *excluded, "--wheel-dir", repaired, os.path.join(raw, name))
        (name,) = os.listdir(repaired)  # auditwheel chooses the platform tag
        installable = allow_this_machine(name)
        shutil.move(os.path.join(repaired, name), os.path.join(wheel_directory, installable))
    return installable


def list_private_folders(dependencies: list[str]) -> list[str]:
    """Returns the folders that other programs do not load libraries from, such as that of a conda environment."""
    cache = subprocess.run(["/sbin/ldconfig", "-p"], check=False, capture_output=True, text=True).stdout
    registered = {os.path.realpath(path) for path in re.findall(r"=> (/\S+)", cache)}
    private = [path for path in dependencies if not path.startswith(SYSTEM_FOLDERS) and path not in registered]
    return sorted({os.path.dirname(path) for path in private})


def allow_this_machine(name: str) -> str:
    """Adds a tag to a wheel's name if pip would refuse it here.

    A manylinux tag also stands for a C++ runtime, but pip compares only glibc, which is older if GCC was added later.
    """
    needed = min(int(minor) for minor in re.findall(r"manylinux_2_(\d+)", name))
    installed = int(platform.libc_ver()[1].split(".")[1])
    return name if needed <= installed else name.removesuffix(".whl") + ".linux_x86_64.whl"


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


def find_dependencies() -> list[str]:
    """Returns the paths of the libraries that ours load, except those of libtorch and CUDA."""
    listed = subprocess.check_output(["ldd", *(BUILT / name for name in CPU_LIBRARIES)], text=True)
    paths = {pathlib.Path(path).resolve() for path in re.findall(r"=> (/\S+)", listed)}
    return sorted(str(path) for path in paths if site_folder() not in path.parents)


def site_folder() -> pathlib.Path:
    return pathlib.Path(os.environ.get("LIBTORCH") or ROOT / "build/site/torch").resolve().parent


def stage_files(private_folders: list[str], cuda_failure: str | None) -> None:
    """Copies the program and its libraries into the package's layout, where they find each other by relative paths."""
    shutil.rmtree(STAGED, ignore_errors=True)
    stage_binary(ROOT / "mp", "bin", ["$ORIGIN/../lib", *private_folders])
    rpath = ["$ORIGIN", "$ORIGIN/../site/torch/lib", *private_folders]  # the second is in the tarball
    for name in CPU_LIBRARIES:
        stage_binary(BUILT / name, "lib", rpath)
    if cuda_failure is None:
        stage_binary(BUILT / "libmpcuda.so", "lib", rpath)
    else:
        (STAGED / "lib/libmpcuda.log").write_text(cuda_failure, encoding="utf-8")  # for mp doctor
    # linked into libmpcuda.so
    stage_licenses([str(path) for path in site_folder().glob("nvidia/*/lib/libcudart.so.*")])


def stage_binary(source: pathlib.Path, folder: str, rpath: list[str]) -> None:
    (STAGED / folder).mkdir(parents=True, exist_ok=True)
    copy = shutil.copy(source, STAGED / folder)
    strip = subprocess.check_output(["g++", "-print-prog-name=strip"], text=True).strip()  # conda's is not on PATH
    run(strip, copy)
    run("patchelf", "--set-rpath", ":".join(rpath), copy)


def stage_licenses(libraries: list[str]) -> None:
    run(ROOT / "scripts/setup/licences.sh", STAGED / "licences", *libraries)


def run(*command: str | pathlib.Path) -> None:
    subprocess.run(command, check=True, stdout=2)
