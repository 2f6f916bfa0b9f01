"""Identifies the code of a training method, so that a table can tell an edit from a change of hyperparameters."""

import contextlib
import dis
import functools
import hashlib
import inspect
import pathlib
import sys
import sysconfig
import types
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import numpy
import torch

_SCALARS = (type(None), bool, int, float, str)
_NOT_CODE = ("__doc__", "__module__", "__firstlineno__", "__dict__", "__weakref__", "__annotations_cache__")


def hash_code(method: Callable[..., Any]) -> str:
    """Hashes the bytecode of a method, and the user's functions, classes and variables that it refers to.

    Comments, paths, unused functions and the values of hyperparameters do not count. The result is empty if the method
    refers to something that cannot be inspected. Trace the method first, which loads the modules that it imports.
    """
    parts: list[Any] = []
    if isinstance(method, functools.partial):
        parts += [*method.args, *(item for item in method.keywords.items() if not isinstance(item[1], _SCALARS))]
        method = method.func
    try:
        return hashlib.sha256("\n".join(_Walker(method).describe([method, *parts])).encode()).hexdigest()
    except Exception:  # noqa: BLE001 - users' objects may raise anything, and training does not need the hash
        return ""


def _is_library(module: types.ModuleType | None) -> bool:
    if module is None:
        return False
    if module.__name__.partition(".")[0] in ("mp_trainer", "torch", *sys.builtin_module_names):
        return True
    path = pathlib.Path(getattr(module, "__file__", None) or "")
    is_installed = "site-packages" in path.parts or "dist-packages" in path.parts
    return is_installed or path.is_relative_to(sysconfig.get_path("stdlib"))


def _list_names(code: types.CodeType, operation: str = "") -> list[str]:
    """The names that code and its nested functions use: all, or those of one operation."""
    own = [step.argval for step in dis.get_instructions(code) if step.opname == operation]
    nested = [name for inner in code.co_consts if inspect.iscode(inner) for name in _list_names(inner, operation)]
    return sorted({*(own if operation else code.co_names), *nested})


class _Walker:
    """Describes values without their addresses."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self.method = method
        self.seen: dict[tuple[int, tuple[str, ...]], Any] = {}  # keeps the values alive, so that no id is reused

    def describe(self, value: Any, names: tuple[str, ...] = ()) -> Iterator[str]:
        """names are the attributes that count if value is one of the user's modules."""
        if isinstance(value, (*_SCALARS, bytes, complex, range, slice, torch.dtype, pathlib.PurePath)):
            yield repr(value)
            return
        yield type(value).__name__
        key = (id(value), names if inspect.ismodule(value) else ())
        if key in self.seen and not isinstance(value, tuple):
            return
        self.seen[key] = value

        if inspect.isfunction(value):
            names = tuple(_list_names(value.__code__))
        for part in self._list_parts(value, names):
            yield from self.describe(part, names)
        yield "end"

    def _list_parts(self, value: Any, names: tuple[str, ...]) -> list[Any]:
        if isinstance(value, torch.Tensor):
            return [value.dtype, *value.shape, value.detach().cpu().contiguous().view(-1).view(torch.uint8).numpy()]
        if isinstance(value, (numpy.ndarray, numpy.generic)):
            return [str(value.dtype), *value.shape, hashlib.sha256(value.tobytes()).hexdigest()]
        if isinstance(value, (list, tuple)):
            return list(value)
        if isinstance(value, (set, frozenset)):
            return sorted(map(repr, value))
        if isinstance(value, Mapping):
            return [item for item in value.items() if item[0] not in _NOT_CODE]
        if isinstance(value, functools.partial):
            return [value.func, value.args, value.keywords]
        if isinstance(value, property):
            return [value.fget]
        if inspect.ismethod(value):
            return [value.__func__, value.__self__]
        if inspect.iscode(value):
            return [(step.opname, step.argval) for step in dis.get_instructions(value)]
        if inspect.ismodule(value):
            return [value.__name__] if _is_library(value) else [vars(value).get(name) for name in names]
        if inspect.isfunction(value):
            return self._list_function_parts(value)
        if inspect.isclass(value):
            is_library = _is_library(sys.modules.get(value.__module__))
            return [value.__qualname__] if is_library else [value.__bases__, vars(value)]
        attributes = ("__name__", "__wrapped__", "__dict__", *getattr(type(value), "__slots__", ()))
        return [type(value), *(getattr(value, name, None) for name in attributes)]

    def _list_function_parts(self, function: types.FunctionType) -> list[Any]:
        if function is not self.method and _is_library(sys.modules.get(function.__globals__.get("__name__", ""))):
            return [function.__qualname__, getattr(function, "__wrapped__", None)]

        defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        if function is self.method:
            defaults = [value for value in defaults if not isinstance(value, _SCALARS)]
        code = function.__code__
        parts = [code, defaults]
        parts += [function.__globals__.get(name) for name in _list_names(code, "LOAD_GLOBAL")]
        parts += [sys.modules.get(name) for name in _list_names(code, "IMPORT_NAME")]
        for cell in function.__closure__ or ():
            with contextlib.suppress(ValueError):  # not assigned yet
                parts.append(cell.cell_contents)
        return parts
