"""Writes the sweep's results into the manual."""

import re
import textwrap
from collections.abc import Mapping
from importlib.metadata import version
from pathlib import Path

from comparison import TOLERANCES, Result

_HEADING = "## Results\n"
_LINE_WIDTH = 160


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
    if refused := [name for name, r in ran.items() if r.status == "refused"]:
        lines += ["", f"These are [refused](#refused-architectures): {', '.join(refused)}."]
    if failures := [_format_row(name, _shorten(r.reason)) for name, r in ran.items() if r.status == "failed"]:
        lines += ["", *_format_header("failed family", "message"), *failures]

    libraries: dict[str, dict[str, Result]] = {}
    for name, result in passed.items():
        library, _, family = name.partition("/")
        libraries.setdefault(library, {})[family] = result

    lines += ["", "The table has the largest difference of each check, and the family in which it occurred.", ""]
    lines += _format_header("library", *TOLERANCES)
    for library, families in libraries.items():
        lines.append(_format_row(library, *(_format_largest_error(families, check) for check in TOLERANCES)))

    for library, families in libraries.items():
        lines += ["", f"### {library} {version(library)}", "", textwrap.fill(", ".join(families), _LINE_WIDTH)]
    path.write_text(path.read_text().partition(_HEADING)[0] + "\n".join([_HEADING, *lines, ""]))


def _format_largest_error(families: Mapping[str, Result], check: str) -> str:
    errors = [(r.errors[check], family) for family, r in families.items() if check in r.errors]
    if not errors:
        return ""

    error, family = max(errors)
    return f"{error:.0e} ({family})"


def _format_header(*titles: str) -> list[str]:
    return [_format_row(*titles), "|---" * len(titles) + "|"]


def _format_row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _shorten(message: str) -> str:
    """The first sentence, without this machine's paths."""
    message = re.sub(r'File "[^"]*/([^"/]*)"', r"\1", " ".join(message.split()))
    return "`" + re.sub(r"[`|]", "", message.partition(". ")[0]) + "`"
