"""Writes the sweep's results into the manual."""

from __future__ import annotations

import re
from collections.abc import Mapping
from importlib.metadata import version
from pathlib import Path

from comparison import TOLERANCES, Result

_HEADING = "## Results\n"


def write_table(path: Path, results: Mapping[str, Result], seed: int) -> None:
    """Replaces the end of a page, from its heading Results."""
    passed = {name: r for name, r in results.items() if r.status == "passed"}
    ran = {name: r for name, r in results.items() if r.status != "not run"}
    lines = [
        (
            f"With PyTorch {version('torch')} and seed {seed}, {len(ran)} of the {len(results)} families were run, "
            f"and {len(passed)} of them pass."
        )
    ]
    if missing := [name for name in results if name not in ran]:
        lines += ["", f"These {len(missing)} have not been run: {', '.join(missing)}."]
    if repeated := [name for name, r in passed.items() if r.is_repeated]:
        lines += ["", f"These needed the second set of images: {', '.join(repeated)}."]
    if others := [_format_row(name, r.status, _shorten(r.reason)) for name, r in ran.items() if name not in passed]:
        lines += ["", *_format_header("family", "result", "message"), *others]
    for library in dict.fromkeys(name.partition("/")[0] for name in passed):
        lines += [
            "",
            f"### {library} {version(library)}",
            "",
            *_format_header("family", "model", "wrappers", *TOLERANCES, "Grad-CAM"),
        ]
        for name, r in passed.items():
            if name.startswith(library + "/"):
                errors = [f"{r.errors[kind]:.0e}" if kind in r.errors else "" for kind in TOLERANCES]
                lines.append(
                    _format_row(
                        name.partition("/")[2],
                        f"`{r.model}`",
                        ", ".join(r.wrappers),
                        *errors,
                        f"{r.gradcam_size}x{r.gradcam_size}",
                    )
                )
    path.write_text(path.read_text().partition(_HEADING)[0] + "\n".join([_HEADING, *lines, ""]))


def _format_header(*titles: str) -> list[str]:
    return [_format_row(*titles), "|---" * len(titles) + "|"]


def _format_row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _shorten(message: str) -> str:
    """The first sentence, without this machine's paths."""
    message = re.sub(r'File "[^"]*/([^"/]*)"', r"\1", " ".join(message.split()))
    return "`" + re.sub(r"[`|]", "", message.partition(". ")[0]) + "`"
