"""Turns the arguments of train and attack that concern the user's functions into flags.

Functions and modules become files.
"""

import functools
import hashlib
import json
import pathlib
import re
import tempfile
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal

from ..inputs import find_runs

METHOD_OPTIONS = ("training_method", "hyperparameters", "teacher", "adv_watch_images", "adv_eps", "adv_norm")
_TRACE_PER_NORM = 'a function that depends on the norm or step size needs a trace per norm: pass it as "FILE.py:NAME"'


def method_flags(options: Mapping[str, Any], dry_run: Callable[[Mapping[str, Any]], Any]) -> dict[str, Any]:
    """Returns options with the training method and its hyperparameters as text.

    dry_run returns the result of --dry-run for options.
    """
    method, hyperparameters = options.get("training_method"), options.get("hyperparameters") or {}
    if not callable(method):
        return {**options, "hyperparameters": _format_pairs(hyperparameters)}
    from ..methodexport import SizeError, describe, warn_of
    from .code import hash_code

    if not isinstance(hyperparameters, Mapping):
        raise TypeError("the hyperparameters of a function must be a dict")
    try:
        described = describe(method, hyperparameters, {})
    except SizeError:
        plan = dry_run({name: value for name, value in options.items() if name not in METHOD_OPTIONS})
        if "grid" in plan:
            raise TypeError('in a grid, a method that depends on sizes must be given as "FILE.py:NAME"') from None
        sizes = {point["size"] for point in plan["facts"]["rates"]}
        size = sizes.pop() if len(sizes) == 1 else None
        known = {key: plan["facts"][key] for key in ("classes", "features")}
        described = describe(method, hyperparameters, known | {"channels": plan["job"]["channels"], "image_size": size})
    warn_of(described)
    text = json.dumps(described | {"warnings": []})
    folder = find_runs(options) / ".methods" / hashlib.sha256(text.encode()).hexdigest()[:16]
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / (re.sub(r"\W", "", described["name"]) + ".json")
    path.write_text(json.dumps(described | {"warnings": [], "code_sha256": hash_code(method)}), encoding="utf-8")
    return {**options, "training_method": path, "hyperparameters": None}


def _format_pairs(hyperparameters: Any) -> Any:
    return (
        [f"{name}={value}" for name, value in hyperparameters.items()]
        if isinstance(hyperparameters, Mapping)
        else hyperparameters
    ) or None


def attack_flags(options: Mapping[str, Any], folder: str, run: Callable[[Mapping[str, Any]], Any]) -> dict[str, Any]:
    """Returns options with the functions of attack and loss traced into files in folder.

    run returns the result of mp attack for options.
    """
    attack, loss, hyperparameters = options["attack"], options["loss"], options["hyperparameters"] or {}
    attacks = list(attack) if isinstance(attack, Iterable) and not isinstance(attack, str) else [attack]
    parts = [loss, *(item[1] if isinstance(item, tuple) else item for item in attacks)]
    tracer = _AttackTracer(options, folder, run)

    def format_attack(item: Any) -> Any:
        return (
            f"{item[0]}+{tracer.export(item[1], 'loss')}" if isinstance(item, tuple) else tracer.export(item, "attack")
        )

    if any(map(callable, parts)) and not isinstance(hyperparameters, Mapping):
        raise TypeError("the hyperparameters of a function must be a dict")
    flags = {
        "attack": None if attack is None else [format_attack(item) for item in attacks],
        "loss": tracer.export(loss, "loss"),
    }
    if tracer.used and any(isinstance(part, str) and ".py:" in part for part in parts):
        raise TypeError("functions and values such as FILE.py:NAME cannot share hyperparameters: pass all as functions")
    if tracer.used:  # mp rejects the others
        hyperparameters = {name: value for name, value in hyperparameters.items() if name not in tracer.used}
    return {**options, **flags, "hyperparameters": _format_pairs(hyperparameters)}


class _AttackTracer:
    """Traces functions for the models and options of one call of attack."""

    def __init__(self, options: Mapping[str, Any], folder: str, run: Callable[[Mapping[str, Any]], Any]) -> None:
        self._options, self._folder, self._run = options, folder, run
        self.used: set[str] = set()
        """The hyperparameters that a function has taken."""

    @functools.cached_property
    def _sizes(self) -> dict[str, Any]:
        """The sizes that all models and norms share."""
        placeholders = {"attack": "apgd-ce", "loss": None, "hyperparameters": None, "print_sizes": True, "quiet": True}
        first, *others = self._run({**self._options, **placeholders})["sizes"]
        return {key: size for key, size in first.items() if all(other.get(key) == size for other in others)}

    def export(self, function: Any, kind: Literal["attack", "loss"]) -> Any:
        """Returns the file of a function, and any other value unchanged."""
        if not callable(function):
            return function
        from ..methodexport import SizeError, describe, select_arguments, warn_of

        given = select_arguments(function, self._options["hyperparameters"] or {})
        self.used |= set(given)
        loop = {
            name: self._options[name] for name in ("steps", "step_size") if kind == "attack" and self._options.get(name)
        }
        loop = select_arguments(function, loop)
        has_several_norms = "norm" not in self._sizes
        if has_several_norms and "step_size" in loop:
            raise TypeError(_TRACE_PER_NORM)

        try:
            described = describe(function, loop | given, self._sizes, kind)
        except SizeError as error:
            if has_several_norms:
                raise TypeError(_TRACE_PER_NORM) from error
            raise
        warn_of(described)
        path = pathlib.Path(tempfile.mkdtemp(dir=self._folder), re.sub(r"\W", "", described["name"]) + ".json")
        path.write_text(json.dumps(described | {"warnings": []}), encoding="utf-8")
        return path
