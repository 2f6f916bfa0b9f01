"""Hatchling's part of the wheel: what backend.py staged, for this kind of machine."""

import pathlib
import re
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

STAGED = "build/wheel/mp_trainer"
LIBTORCH_GLIBC = 28


def find_oldest_glibc() -> int:
    """Returns the minor version of the oldest glibc that has all symbols which the staged files use."""
    binaries = [pathlib.Path(STAGED, "bin/mp"), *pathlib.Path(STAGED, "lib").glob("*.so*")]
    minors = [int(minor) for path in binaries for minor in re.findall(rb"GLIBC_2\.(\d+)\0", path.read_bytes())]
    return max([LIBTORCH_GLIBC, *minors])


class Staged(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-manylinux_2_{find_oldest_glibc()}_x86_64"
        build_data["force_include"][STAGED] = "mp_trainer"
