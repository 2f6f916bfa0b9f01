"""Follows the references between the values of an exported graph."""

from collections.abc import Mapping, Sequence
from typing import Any


def references(a: Any) -> list[int]:
    """The indices of the values that an argument, or a list of them, refers to."""
    if isinstance(a, list):
        return [i for x in a for i in references(x)]
    return [int(a[1:])] if isinstance(a, str) and a.startswith("%") else []


def find_result(described: Mapping[str, Any]) -> int:
    return int(described["result"][1:])


def find_dependents(nodes: Sequence[list[Any]], sources: Sequence[int] | None = None) -> set[int]:
    """The sources, by default the images, and the values that are computed from them."""
    found = {i for i, node in enumerate(nodes) if node[0] == "input"} if sources is None else set(sources)
    for i, node in enumerate(nodes):
        if found.intersection(references(node)):
            found.add(i)
    return found


def find_last_uses(described: Mapping[str, Any]) -> dict[int, list[int]]:
    """The values that are needed no more after each."""
    last = {j: i for i, value in enumerate(described["values"]) for j in references(value)}
    last.pop(find_result(described), None)
    dead: dict[int, list[int]] = {}
    for j, i in last.items():
        dead.setdefault(i, []).append(j)
    return dead
