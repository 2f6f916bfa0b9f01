#!/usr/bin/env python3
"""Prints the version of this source: of the program, the wheel and the tarball.

What stands behind the plus sign is a digest of the code that they are compiled from. Members of a cluster compare versions, so
the same code has the same one with and without git, and other code has another.
"""

import hashlib
import os
import pathlib

RELEASE = "1.0.0"

ROOT = pathlib.Path(__file__).resolve().parents[1]
COMPILED = (".go", ".c", ".cc", ".cu", ".cuh", ".h")
PINNED = ("go.mod", "go.sum", "scripts/wheels/libtorch.txt")  # others' code


def sources(root: pathlib.Path) -> list[str]:
    """The files of our code below root, by name."""
    found = []
    for folder, inner, files in os.walk(root):
        if folder == str(root):
            inner[:] = [name for name in inner if name not in ("build", "runs")]
        inner[:] = [name for name in inner if not name.startswith(".") and name != "testdata"]
        inner[:] = [name for name in inner if not os.path.exists(os.path.join(folder, name, "pyvenv.cfg"))]  # packages there have C headers
        found += [os.path.relpath(os.path.join(folder, name), root) for name in files if name.endswith(COMPILED) and not name.endswith("_test.go")]
    return sorted(found)


def version(root: pathlib.Path = ROOT) -> str:
    digest = hashlib.sha256()
    for name in (*PINNED, *sources(root)):
        text = (root / name).read_bytes()
        digest.update(f"{name} {len(text)}\n".encode() + text)
    return f"{RELEASE}+s{digest.hexdigest()[:12]}"  # a letter first: a part of digits only would lose its zeros


if __name__ == "__main__":
    print(version())
