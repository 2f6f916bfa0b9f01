"""Turns the arguments of train that concern a training method into flags. Functions and modules become files."""

from __future__ import annotations

import hashlib
import json
import os
import pathlib
import re
from collections.abc import Callable, Mapping
from typing import Any

_METHOD_OPTIONS = ("training_method", "hyperparameters", "teacher", "adv_watch_images", "adv_eps", "adv_norm")


def method_flags(options: Mapping[str, Any], dry_run: Callable[[Mapping[str, Any]], Any]) -> dict[str, Any]:
    """Returns options with the training method and its hyperparameters as text. dry_run returns the result of --dry-run for options."""
    method, hyperparameters = options.get("training_method"), options.get("hyperparameters") or {}
    if not callable(method):
        pairs = [f"{name}={value}" for name, value in hyperparameters.items()] if isinstance(hyperparameters, Mapping) else hyperparameters
        return {**options, "hyperparameters": pairs or None}
    from .methodexport import SizeError, describe, warn_of

    if not isinstance(hyperparameters, Mapping):
        raise TypeError("the hyperparameters of a function must be a dict")
    try:
        described = describe(method, hyperparameters, {})
    except SizeError:
        plan = dry_run({name: value for name, value in options.items() if name not in _METHOD_OPTIONS})
        if "grid" in plan:
            raise TypeError('in a grid, a method that depends on sizes must be given as "FILE.py:NAME"') from None
        sizes = {point["size"] for point in plan["facts"]["rates"]}
        size = sizes.pop() if len(sizes) == 1 else None
        described = describe(method, hyperparameters, {"classes": plan["facts"]["classes"], "channels": plan["job"]["channels"], "image_size": size})
    warn_of(described)
    text = json.dumps(described | {"warnings": []})
    folder = pathlib.Path(options.get("runs") or os.environ.get("MP_RUNS") or "runs", ".methods", hashlib.sha256(text.encode()).hexdigest()[:16])
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / (re.sub(r"\W", "", described["name"]) + ".json")
    path.write_text(text, encoding="utf-8")
    return {**options, "training_method": path, "hyperparameters": None}
