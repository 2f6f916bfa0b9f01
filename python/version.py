#!/usr/bin/env python3
"""Prints the version of this source, which the program reports: RELEASE+sDIGEST.

RELEASE comes from the latest tag such as v1.2.3 or v1.2.3-rc.1. DIGEST identifies the compiled code, because members of
a cluster compare versions. The wheel and the tarball have the same version, but those of a release omit the digest.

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
EMBED = re.compile(r"^//go:embed (.*)$", re.MULTILINE)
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


def run_git(root: pathlib.Path, *arguments: str) -> str | None:
    """Returns git's output, or None if it is missing or fails."""
    if not shutil.which("git"):
        return None
    # Without --git-dir, a copy of the source would get the tags of a repository around it.
    command = ["git", "--git-dir", ".git", *arguments]
    result = subprocess.run(command, cwd=root, check=False, capture_output=True, text=True)
    return None if result.returncode else result.stdout


def list_tags(root: pathlib.Path, relation: str) -> list[str]:
    return (run_git(root, "tag", relation, "HEAD") or "").split()


def read_sdist_version(root: pathlib.Path) -> str | None:
    metadata = root / "PKG-INFO"
    if not metadata.exists():
        return None
    recorded = re.search(r"^Version: (\S+)", metadata.read_text(encoding="utf-8"), re.MULTILINE)
    return recorded[1] if recorded else None


def find_release(root: pathlib.Path) -> str:
    if recorded := read_sdist_version(root):
        return recorded.partition("+")[0]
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


def list_embedded(root: pathlib.Path, source: str) -> list[str]:
    """Returns the files that a Go source embeds, such as recipes and the Python package, but not the manual."""
    path = root / source
    patterns = " ".join(EMBED.findall(path.read_text(encoding="utf-8"))).split() if path.suffix == ".go" else []
    matches = [match for pattern in patterns for match in path.parent.glob(pattern)]
    # Go skips these names inside an embedded folder.
    inner = [file for match in matches for file in match.rglob("[!._]*")]
    return sorted(str(file.relative_to(root)) for file in matches + inner if file.is_file() and file.suffix != ".md")


def version(root: pathlib.Path = ROOT) -> str:
    digest = hashlib.sha256()
    compiled = sources(root)
    embedded = [name for source in compiled for name in list_embedded(root, source)]
    for name in (*PINNED, *compiled, *embedded):
        text = (root / name).read_bytes()
        digest.update(f"{name} {len(text)}\n".encode() + text)
    # a letter first: a part of digits only would lose its zeros
    return f"{find_release(root)}+s{digest.hexdigest()[:12]}"


def is_release(root: pathlib.Path) -> bool:
    """Reports whether root has exactly the source of a release's tag."""
    if recorded := read_sdist_version(root):
        return "+" not in recorded
    if not latest_release(list_tags(root, "--points-at")):
        return False
    is_unmodified = run_git(root, "status", "--porcelain", "--untracked-files=no") == ""
    tracked = (run_git(root, "ls-files", "-z") or "").split("\0")
    return is_unmodified and set(sources(root)) <= set(tracked)


def package_version(root: pathlib.Path = ROOT) -> str:
    """PyPI refuses the part after the plus sign, so only other builds than a release have it."""
    return find_release(root) if is_release(root) else version(root)


if __name__ == "__main__":
    if sys.argv[1:] and latest_release(sys.argv[1:]) != find_release(ROOT):
        sys.exit(
            f"this source has version {version()}, not that of {sys.argv[1]}: use a tag such as v1.2.3 or v1.2.3-rc.1"
        )
    print(version())
