"""Keeps the batch size symbolic through Python's int() and len(), which would fix it at that of the trace.

The original Swin Transformer and its many copies compute it as int(windows.shape[0] / windows_per_image).
"""

import contextlib
import sys
from collections.abc import Iterator
from typing import Any
from unittest import mock

import torch
from torch import nn

_PROBES = (1, 2, 3, 7, 997, 1 << 16)  # batch sizes at which a number must be the same multiple


@contextlib.contextmanager
def shadow_builtins(net: nn.Module) -> Iterator[None]:
    """Replaces int and len in the source files that define the network's modules."""
    batch: Any = None

    def remember_batch(_: nn.Module, args: tuple[torch.Tensor]) -> None:
        nonlocal batch
        batch = args[0].shape[0]

    class IntType(type):
        def __instancecheck__(cls, value: object) -> bool:
            return isinstance(value, int)

        def __call__(cls, value: Any = 0, *base: Any) -> Any:
            multiple = _find_multiple(value)
            return int(value, *base) if multiple is None else multiple * batch

    shadows = {
        "int": IntType("int", (int,), {}),
        "len": lambda x: x.shape[0] if isinstance(x, torch.Tensor) else len(x),
    }
    files = {
        cls.__module__
        for module in net.modules()
        for cls in type(module).__mro__
        if not cls.__module__.startswith("torch.")
    }
    with contextlib.ExitStack() as stack:
        stack.enter_context(net.register_forward_pre_hook(remember_batch))
        for file in files & sys.modules.keys():
            for name in shadows.keys() - vars(sys.modules[file]).keys():
                stack.enter_context(mock.patch.object(sys.modules[file], name, shadows[name], create=True))
        yield


def _find_multiple(number: Any) -> int | None:
    """The k for which a symbolic number, rounded towards zero, is k times the batch size."""
    if not isinstance(number, (torch.SymInt, torch.SymFloat)) or len(number.node.expr.free_symbols) != 1:
        return None
    (symbol,) = number.node.expr.free_symbols
    values = [int(number.node.expr.subs(symbol, n)) for n in _PROBES]
    return values[0] if values == [values[0] * n for n in _PROBES] else None
