"""Writes a training method, an attack or its loss as a file that mp runs without Python, after checking the trace
against the function.

mp runs this module for FILE.py:NAME. model/GRAPH.md describes the file.
"""

import importlib.util
import inspect
import json
import math
import os
import sys
import warnings
from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor

from ._display import shorten_tracebacks
from ._export.graph import ExportError
from ._method.check import compare_trace, list_non_finite_warnings, list_shard_warnings
from ._method.code import hash_code
from ._method.mistakes import SHARD_SIZE_ADVICE, explain, may_depend_on_dataset
from ._method.trace import Kind, Method, MethodGraph, Sizes, trace
from ._method.warnings import list_likely_mistakes, read_variables
from ._outputs import check_output, is_method, write_output
from ._signatures import read_signature
from .fare import fare
from .method import Shard

FORMAT = 2  # A training method without features keeps version 1, which earlier releases read.

# The sizes at which a method is traced if they are not given. It must give the same graph for both.
_FIRST = Sizes(classes=10, channels=3, image_size=32, features=16, teacher_features=16, norm="linf")
_SECOND = Sizes(classes=13, channels=1, image_size=24, features=20, teacher_features=20, norm="l2")
_THREAT_ARGUMENTS = ("eps", "norm")  # An attack's arguments of these names get the shard's members.


class SizeError(ExportError):
    """The method's operations depend on a size that was not given."""


@shorten_tracebacks
def export_method(
    method: Callable[..., Tensor],
    path: str | os.PathLike[str],
    hyperparameters: Mapping[str, Any] | None = None,
    *,
    kind: Kind = "training",
    classes: int | None = None,
    channels: int | None = None,
    image_size: int | None = None,
    features: int | None = None,
    teacher_features: int | None = None,
    norm: str | None = None,
) -> None:
    """Writes a training method as a .json file for `mp train --training-method`, or a function of kind "attack" or
    "loss" for `mp attack`.

    hyperparameters replace the defaults of the method's arguments after the first. They are fixed in the file. classes
    and the later arguments are needed only if the method's operations depend on them, and restrict the file to such
    datasets, networks and norms.

    It raises ExportError, with the line of your source, for what mp cannot run. It warns if the result depends on
    --shards.
    """
    path = os.fspath(path)
    if not path.endswith(".json"):
        raise ExportError(f"{path}: the file's name must end in .json")
    if kind not in ("training", "attack", "loss") or norm not in (None, "linf", "l2", "l1"):
        raise ExportError(f'kind {kind!r}, norm {norm!r}: use "training", "attack" or "loss", and "linf", "l2" or "l1"')
    check_output(path, "a function from mp_trainer.export_method", is_method)
    sizes = dict(zip(Sizes._fields, (classes, channels, image_size, features, teacher_features, norm), strict=True))
    described = describe(method, hyperparameters or {}, sizes, kind)
    warn_of(described)
    _write(path, described)


def warn_of(described: Mapping[str, Any]) -> None:
    for text in described["warnings"]:
        warnings.warn(text, stacklevel=4)


def _write(path: str, described: Mapping[str, Any]) -> None:
    write_output(path, [json.dumps(described, separators=(",", ":")).encode()])


def describe(
    function: Callable[..., Tensor], overrides: Mapping[str, Any], given: Mapping[str, Any], kind: Kind = "training"
) -> dict[str, Any]:
    """Traces and checks a function, and returns the content of its file. given has fields of Sizes."""
    name = getattr(getattr(function, "func", function), "__name__", type(function).__name__)
    values = _hyperparameters(function, name, overrides, kind)
    threat = select_arguments(function, dict.fromkeys(_THREAT_ARGUMENTS)) if kind == "attack" else {}

    def method(s: Shard, *images: Tensor) -> Tensor:
        return function(s, *images, **values, **{key: getattr(s, key) for key in threat})

    fixed = {key: size for key, size in given.items() if size}
    if "features" in fixed:
        fixed.setdefault("teacher_features", fixed["features"])
    sizes = _FIRST._replace(**fixed)
    missing = [key for key in Sizes._fields if key not in fixed]
    variables = read_variables(function)
    try:
        graph = trace(method, name, sizes, kind)
    except ExportError as error:
        if set(missing) - {"norm"} and may_depend_on_dataset(error.__cause__):
            raise SizeError(
                f"{error} (traced for {missing[0]}={getattr(sizes, missing[0])}: {_SIZE_ADVICE[missing[0]]})"
            ) from error
        raise
    is_first_format = kind == "training" and not any("features" in key for key in graph.visible_sizes)
    described = {
        "version": 1 if is_first_format else FORMAT,
        "name": name,
        "hyperparameters": {key: str(value) for key, value in values.items()},
    }
    described |= (
        ({} if kind == "training" else {"kind": kind})
        | {key: fixed[key] for key in fixed if key in graph.visible_sizes}
        | _program(graph)
    )
    results = compare_trace(method, graph, described, sizes)
    missing = [key for key in missing if key in graph.visible_sizes]
    if missing and not (_holds_for(method, graph, _SECOND._replace(**fixed)) and "norm" not in missing):
        for key in missing:
            if key == missing[-1] or not _holds_for(method, graph, _vary(sizes, key)):
                raise SizeError(f"the operations of {name} depend on {key}: {_SIZE_ADVICE[key]}")
    found = (
        list_likely_mistakes(graph.nodes, kind)
        + list_non_finite_warnings(name, results)
        + list_shard_warnings(method, name, graph, sizes)
    )
    changed = [key for key, value in read_variables(function).items() if variables.get(key) != value]
    advice = "in training: use s.step, s.table or s.rows" if kind == "training" else "after tracing"
    found += [f"{name} changes the Python variable {key}, which stays fixed {advice}" for key in changed]
    return described | {"warnings": found}


_SIZE_ADVICE = {
    "classes": "pass the dataset to mp, or classes= to export_method",
    "channels": "pass --channels to mp, or channels= to export_method",
    "image_size": "pass a single --image-size to mp, or image_size= to export_method",
    "features": "pass the number of the head's inputs as features= to export_method",
    "teacher_features": "pass the number of inputs of the teacher's head as teacher_features= to export_method",
    "norm": "pass norm= to export_method",
}


def _vary(sizes: Sizes, key: str) -> Sizes:
    """Changes one size.

    The numbers of features change together, since a function may compare those of both networks.
    """
    return sizes._replace(
        **{
            field: getattr(_SECOND, field)
            for field in Sizes._fields
            if field == key or "features" in field and "features" in key
        }
    )


def select_arguments(function: Callable[..., Tensor], values: Mapping[str, Any]) -> dict[str, Any]:
    """The values for which a function has arguments."""
    return {key: value for key, value in values.items() if key in read_signature(function).parameters}


def _program(graph: MethodGraph) -> dict[str, Any]:
    return {"constants": graph.constants, "values": graph.values}


def _holds_for(method: Method, graph: MethodGraph, sizes: Sizes) -> bool:
    try:
        return _program(trace(method, "", sizes, graph.kind)) == _program(graph)
    except ExportError:
        return False


def _hyperparameters(
    function: Callable[..., Tensor], name: str, overrides: Mapping[str, Any], kind: Kind
) -> dict[str, Any]:
    """The values of the method's named arguments. Text is parsed as the type of the default."""
    parameters = list(read_signature(function).parameters.values())
    if not parameters:
        raise ExportError(f"{name} must take the shard as its first argument")
    if kind == "loss" and (len(parameters) < 2 or parameters[1].default is not inspect.Parameter.empty):
        raise ExportError(
            f"the loss {name} must take the adversarial images after the shard, as in def {name}(s, adv); "
            "pass a whole attack as --attack"
        )
    defaults = {
        p.name: p.default
        for p in parameters[2 if kind == "loss" else 1 :]
        if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY)
    }
    for key in _THREAT_ARGUMENTS if kind == "attack" else ():
        if key in overrides:
            raise ExportError(
                f"{key} of the attack {name} is part of the threat model, not a hyperparameter: use --{key}"
            )
        defaults.pop(key, None)
    if unknown := sorted(set(overrides) - set(defaults)):
        raise ExportError(
            f"{name} has no hyperparameter {unknown[0]!r}: its hyperparameters are {', '.join(defaults) or 'none'}"
        )
    values = {}
    for key, default in defaults.items():
        if key in overrides:
            values[key] = _parse(key, overrides[key], default) if isinstance(overrides[key], str) else overrides[key]
        elif default is inspect.Parameter.empty:
            advice = "; pass a loss as --loss" if kind == "attack" else ""
            raise ExportError(
                f"the hyperparameter {key} of {name} has no default: set it, as in --hyperparameters {key}=1{advice}"
            )
        elif default is None or isinstance(default, (bool, int, float, str)):
            values[key] = default
    return values


def _parse(key: str, text: str, default: Any) -> Any:
    if isinstance(default, str):
        return text
    truth = {"true": True, "false": False}.get(text.lower())
    if isinstance(default, bool) or truth is not None and not isinstance(default, (int, float)):
        if truth is None:
            raise ExportError(f"hyperparameter {key}={text}: expected true or false")
        return truth
    if default is not None and default is not inspect.Parameter.empty and not isinstance(default, (int, float)):
        raise ExportError(
            f"hyperparameter {key} is a {type(default).__name__}: only numbers, booleans and text can be set"
        )
    try:
        if text.lstrip("+-").isdigit() and not isinstance(default, float):
            return int(text)
        numerator, slash, denominator = text.partition("/")
        number = float(numerator) / (float(denominator) if slash else 1)
    except (ValueError, ZeroDivisionError):
        number = math.nan
    if math.isnan(number):
        raise ExportError(f"hyperparameter {key}={text}: expected a number or a fraction such as 8/255")
    return number


def _load(path: str, name: str) -> Callable[..., Tensor]:
    """Imports a function from a source file, which can import its neighbours. Without a path, it is built in."""
    if not path:
        return {"fare": fare}[name]
    path = os.path.abspath(path)
    spec = importlib.util.spec_from_file_location("mp_training_method", path)
    assert spec is not None and spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    sys.path.insert(0, os.path.dirname(path))
    sys.dont_write_bytecode = True
    try:
        spec.loader.exec_module(module)
    except Exception as error:
        raise explain(error, path) from error
    function = getattr(module, name, None)
    if not callable(function):
        own = [
            key
            for key, value in vars(module).items()
            if inspect.isfunction(value) and value.__module__ == spec.name and not key.startswith("_")
        ]
        raise ExportError(f"{path} has no function {name!r}: it defines {', '.join(own) or 'none'}")
    return function


def _main(request: Mapping[str, Any]) -> None:
    os.chdir(request["directory"])
    torch.set_num_threads(1)
    kind: Kind = request["kind"] or "training"
    function, values = _load(request["source"], request["name"]), request["hyperparameters"]
    arguments = select_arguments(function, values)
    if kind == "training":
        optional = request.get("optional") or ()
        arguments |= {key: value for key, value in values.items() if key not in optional}
    try:
        described = describe(function, arguments, request["sizes"], kind)
        if kind == "training":
            described["code_sha256"] = hash_code(function)
        _write(request["output"], described)
    except ExportError as error:
        # A trial has made-up sizes, which a valid function may reject in many ways.
        may_need_sizes = isinstance(error, SizeError) or isinstance(
            error.__cause__, (AssertionError, LookupError, RuntimeError)
        )
        if not (request["trial"] and (may_need_sizes or str(error).endswith(SHARD_SIZE_ADVICE))):
            raise


if __name__ == "__main__":
    _main(json.loads(sys.argv[1]))
