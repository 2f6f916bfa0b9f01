#!/usr/bin/env python3
"""Prints the version of this source, which the program, the wheel, the tarball and the image share: RELEASE+sDIGEST.

RELEASE comes from the latest tag such as v1.2.3 or v1.2.3-rc.1. DIGEST identifies the compiled code, because members of
a cluster compare versions.

version.py TAG    also fails unless RELEASE is that of TAG
"""

from __future__ import annotations

import hashlib
import os
import pathlib
import re
import shutil
import subprocess
import sys

UNTAGGED_RELEASE = "1.0.0"
ARCHIVED_TAG = "$Format:%(describe:tags,abbrev=0,match=v[0-9]*)$"  # git archive fills it in: see .gitattributes
TAG = re.compile(r"v(\d+(?:\.\d+)*)(?:[-.]?(a|alpha|b|beta|rc)[-.]?(\d*))?")

ROOT = pathlib.Path(__file__).resolve().parents[1]
COMPILED = (".go", ".c", ".cc", ".cu", ".cuh", ".h")
PINNED = ("go.mod", "go.sum", "scripts/wheels/libtorch.txt")  # others' code


def latest_release(tags: list[str]) -> str | None:
    """Returns the highest version among the tags, normalized as in a wheel's name (PEP 440). Other tags are ignored."""
    releases = []
    for match in filter(None, map(TAG.fullmatch, tags)):
        numbers = [int(number) for number in match[1].split(".")]
        phase = {"alpha": "a", "beta": "b"}.get(match[2], match[2] or "")
        releases.append((numbers, not phase, phase, int(match[3] or 0)))
    if not releases:
        return None
    numbers, is_final, phase, serial = max(releases)
    return ".".join(map(str, numbers)) + ("" if is_final else f"{phase}{serial}")


def list_tags(root: pathlib.Path, relation: str) -> list[str]:
    if not shutil.which("git"):
        return []
    # Without --git-dir, a copy of the source would get the tags of a repository around it.
    return subprocess.run(
        ["git", "--git-dir", root / ".git", "tag", relation, "HEAD"], check=False, capture_output=True, text=True
    ).stdout.split()


def find_release(root: pathlib.Path) -> str:
    sdist_metadata = root / "PKG-INFO"
    if sdist_metadata.exists() and (
        recorded := re.search(r"^Version: ([^+\s]+)", sdist_metadata.read_text(encoding="utf-8"), re.MULTILINE)
    ):
        return recorded[1]
    return (
        latest_release(list_tags(root, "--points-at"))
        or latest_release([*list_tags(root, "--merged"), ARCHIVED_TAG])
        or UNTAGGED_RELEASE
    )


def sources(root: pathlib.Path) -> list[str]:
    """The files of our code below root, by name."""
    found = []
    for folder, inner, files in os.walk(root):
        if folder == str(root):
            inner[:] = [name for name in inner if name not in ("build", "runs")]
        inner[:] = [name for name in inner if not name.startswith(".") and name != "testdata"]
        # packages there have C headers
        inner[:] = [name for name in inner if not os.path.exists(os.path.join(folder, name, "pyvenv.cfg"))]
        found += [
            os.path.relpath(os.path.join(folder, name), root)
            for name in files
            if name.endswith(COMPILED) and not name.endswith("_test.go")
        ]
    return sorted(found)


def version(root: pathlib.Path = ROOT) -> str:
    digest = hashlib.sha256()
    for name in (*PINNED, *sources(root)):
        text = (root / name).read_bytes()
        digest.update(f"{name} {len(text)}\n".encode() + text)
    # a letter first: a part of digits only would lose its zeros
    return f"{find_release(root)}+s{digest.hexdigest()[:12]}"


if __name__ == "__main__":
    if sys.argv[1:] and latest_release(sys.argv[1:]) != find_release(ROOT):
        sys.exit(
            f"this source has version {version()}, not that of {sys.argv[1]}: use a tag such as v1.2.3 or v1.2.3-rc.1"
        )
    print(version())
