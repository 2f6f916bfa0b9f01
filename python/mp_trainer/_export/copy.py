"""Copies the user's module for export, so that tracing and checking leave it as it was."""

import contextlib
import copy
import types
from collections.abc import Iterator
from typing import Any

import torch
from torch import Tensor, nn

from .check import first_line
from .graph import ExportError


def copy_module(module: nn.Module) -> nn.Module:
    """A deep copy on the CPU in float32, whose hooks and lambdas refer to the copy's layers."""
    if not isinstance(module, nn.Module):
        raise ExportError(
            "expected an instance of torch.nn.Module, "
            f"not {'a class' if isinstance(module, type) else type(module).__name__}"
        )
    if any(isinstance(m, torch.jit.ScriptModule) for m in module.modules()):
        raise ExportError(
            "torch.export cannot trace TorchScript: load the state_dict into the original class, and export that"
        )
    # deepcopy refuses results that a forward pass left in attributes, such as the weight of weight_norm and of pruning.
    held = [value for m in module.modules() for value in vars(m).values()]
    held += [
        item
        for value in held
        if isinstance(value, (list, dict))
        for item in (value.values() if isinstance(value, dict) else value)
    ]
    memo: dict[int, Any] = {id(t): t.detach().clone() for t in held if isinstance(t, Tensor) and not t.is_leaf}
    try:
        net = copy.deepcopy(module, memo)
    except Exception as error:
        raise ExportError(
            f"{type(module).__name__} cannot be copied with copy.deepcopy: "
            f"{first_line(error)}; delete that attribute first"
        ) from error
    for m in net.modules():
        if isinstance(m, nn.DataParallel):  # it then calls its module directly
            m.device_ids = []
        elif hasattr(m, "_orig_mod"):  # torch.compile
            m.forward = m._orig_mod.__call__
        for table in vars(m), m._forward_hooks, m._forward_pre_hooks:
            table.update({key: _rebound(f, memo) for key, f in table.items() if isinstance(f, types.FunctionType)})
    return net.cpu().float()


def _rebound(function: types.FunctionType, copies: dict[int, Any]) -> types.FunctionType:
    """A function whose closure and default arguments hold copies, by the ids of their originals.

    deepcopy shares functions.
    """

    def cell(old: types.CellType) -> types.CellType:
        try:
            return types.CellType(copies[id(old.cell_contents)])
        except (KeyError, ValueError):  # ValueError: the variable has no value
            return old

    defaults = tuple(copies.get(id(a), a) for a in function.__defaults__ or ())
    new = types.FunctionType(
        function.__code__,
        function.__globals__,
        function.__name__,
        defaults,
        tuple(map(cell, function.__closure__ or ())),
    )
    new.__kwdefaults__, new.__dict__ = function.__kwdefaults__, function.__dict__
    return new


@contextlib.contextmanager
def without_zero_weights(net: nn.Module) -> Iterator[None]:
    """Fills parameters that start near zero, such as a head or a layer scale.

    They would hide the layers before them from a check.
    """
    generator = torch.Generator().manual_seed(0)
    saved = {
        p: p.data for p in net.parameters() if p.is_floating_point() and p.numel() and p.detach().abs().max() < 1e-4
    }
    for p in saved:
        noise = torch.rand(p.shape, generator=generator)
        p.data = (noise - 0.5) * p[0].numel() ** -0.5 if p.dim() > 1 else 0.05 + 0.1 * noise
    net.train()  # clears what models such as LeViT cache of their weights
    try:
        yield
    finally:
        for p, data in saved.items():
            p.data = data
