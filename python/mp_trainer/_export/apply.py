"""Redirects the calls of autograd.Function.apply, including those through an alias such as `ste = MyFunction.apply`
from before the export.
"""

import contextlib
import gc
import inspect
import threading
import types
from collections.abc import Callable, Iterator, Sequence
from typing import Any
from unittest import mock

from torch import nn
from torch.autograd.function import BackwardCFunction, Function, _SingleLevelFunction
from torch.utils.checkpoint import CheckpointFunction

from .._signatures import read_signature
from .graph import ExportError

# gets the Function, its arguments and the original call
Handler = Callable[[Any, Sequence[Any], Callable[[], Any]], Any]

_IS_APPLY_BUILTIN = inspect.isbuiltin(Function.apply)  # in torch 2.16, but not in 2.11


@contextlib.contextmanager
def redirect_apply(handle: Handler) -> Iterator[None]:
    """Passes this thread's calls of a user's Function to handle."""
    thread = threading.get_ident()
    handled: set[Any] = set()  # the Functions whose original call is about to start

    def is_redirected(function: Any) -> bool:
        return threading.get_ident() == thread and not function.__module__.startswith("torch.")

    def apply(function: Any, *args: Any, **kwargs: Any) -> Any:
        def call_original() -> Any:
            handled.add(function)
            return super(_SingleLevelFunction, function).apply(*args, **kwargs)

        if threading.get_ident() == thread and function is CheckpointFunction:  # it only saves memory
            return args[0](*args[2:])
        return (
            handle(function, _bind_arguments(function, args, kwargs), call_original)
            if is_redirected(function)
            else call_original()
        )

    def refuse_missed_alias(ctx: Any) -> None:
        function = ctx._forward_cls
        if is_redirected(function) and function not in handled:
            raise ExportError(
                f"with this version of PyTorch, mp cannot follow a stored {function.__name__}.apply: "
                f"write {function.__name__}.apply(...)"
            )
        handled.discard(function)

    with contextlib.ExitStack() as patches:
        # An apply in Python calls that of the base class, so its aliases need no patch.
        patches.enter_context(
            mock.patch.object(
                Function if _IS_APPLY_BUILTIN else _SingleLevelFunction, "apply", classmethod(apply), create=True
            )
        )
        if _IS_APPLY_BUILTIN:
            _rebind_aliases([function for function in _list_subclasses(Function) if is_redirected(function)], patches)
            # every call creates a ctx
            patches.enter_context(mock.patch.object(BackwardCFunction, "__init__", refuse_missed_alias))
        yield


def _bind_arguments(function: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Sequence[Any]:
    """Returns all arguments by position. setup_context also expects the defaults."""
    ctx = [None] if function.setup_context is _SingleLevelFunction.setup_context else []
    if ctx and not kwargs:
        return args
    bound = read_signature(function.forward).bind(*ctx, *args, **kwargs)
    bound.apply_defaults()
    return bound.args[len(ctx) :]


def _list_subclasses(base: Any) -> list[type]:
    return [found for child in base.__subclasses__() for found in (child, *_list_subclasses(child))]


def _rebind_aliases(functions: list[type], patches: contextlib.ExitStack) -> None:
    """Points the aliases in globals, closures and a module's attributes at the current apply, until
    patches is closed.
    """
    if not functions:
        return
    aliases = {
        id(found): found
        for found in gc.get_referrers(*functions)
        if type(found) is types.BuiltinMethodType and found.__name__ == "apply"
    }
    if not aliases:
        return
    for holder in gc.get_referrers(*aliases.values()):
        if isinstance(holder, types.CellType):
            patches.callback(setattr, holder, "cell_contents", holder.cell_contents)
            holder.cell_contents = holder.cell_contents.__self__.apply
        names = vars(holder) if isinstance(holder, nn.Module) else holder
        # Python caches the attributes of a class, so its dictionary must not be changed directly.
        if not isinstance(names, dict) or names is aliases or "__module__" in names:
            continue
        for name, value in list(names.items()):
            if id(value) in aliases:
                patches.callback(names.__setitem__, name, value)
                names[name] = value.__self__.apply
