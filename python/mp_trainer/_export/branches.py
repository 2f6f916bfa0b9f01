"""Lets a trace follow Python code that reads the value of a constant tensor, as in `if self.threshold == 0`.

torch.export traces with tensors that have no values. Branches remembers how those that depend only on buffers and
literals were computed, and computes them when the code asks for a value.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any
from unittest import mock

import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import is_fake
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import _disable_current_modes
from torch.utils._pytree import tree_leaves, tree_map_only

from .graph import ExportError

# Functions that turn tensors into Python values.
_READERS = {
    "__bool__",
    "__int__",
    "__float__",
    "__index__",
    "__contains__",
    "item",
    "tolist",
    "is_nonzero",
    "equal",
    "allclose",
}


@dataclass
class _Constant:
    traced: Tensor  # keeps its id from being reused
    version: int  # of traced; in-place operations increase it, also on a view
    compute: Callable[[], Tensor]
    buffers: frozenset[str]  # that it is computed from


class Branches(TorchFunctionMode):
    """The values of one network's constants. Create it before the first forward pass, which may change buffers."""

    def __init__(self, net: nn.Module) -> None:
        super().__init__()
        self.assumed: set[str] = set()  # the buffers whose values a trace has read
        self._net = net
        self._initial = {name: b.clone() for name, b in net.named_buffers() if not nn.parameter.is_lazy(b)}
        self._constants: dict[int, _Constant] = {}

    @contextlib.contextmanager
    def tracing(self) -> Iterator[None]:
        forward = self._net.forward
        unchanged = {
            name
            for name, b in self._net.named_buffers()
            if name in self._initial and torch.equal(b, self._initial[name])
        }

        def intercepted(images: Tensor) -> Any:
            buffers = {
                name: b
                for name, b in self._net.named_buffers()
                if name in unchanged and not name.endswith("num_batches_tracked")
            }
            self._constants = {
                id(b): _Constant(b, b._version, self._initial[name].clone, frozenset([name]))
                for name, b in buffers.items()
            }
            with self:
                return forward(images)

        with mock.patch.object(self._net, "forward", intercepted):
            yield

    def check(self, statistics: set[str]) -> None:
        """Raises ExportError if the trace has read one of these running statistics."""
        for name in sorted(self.assumed & statistics):
            raise ExportError(
                f"the network's Python code reads the value of {name.removeprefix('net.')}, which training changes: "
                "use torch.where"
            )

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        kwargs = kwargs or {}
        inputs = self._find_constants(tree_leaves((args, kwargs)))
        if inputs is None:
            return func(*args, **kwargs)
        buffers = frozenset(name for c in inputs.values() for name in c.buffers)
        saved = tree_map_only(Tensor, lambda t: inputs[id(t)], (args, kwargs))

        def compute() -> Any:
            real_args, real_kwargs = tree_map_only(_Constant, lambda c: c.compute(), saved)
            return func(*real_args, **real_kwargs)

        if getattr(func, "__name__", "") in _READERS:
            with _disable_current_modes(), torch._C.DisableTorchFunction():
                before = torch.get_rng_state()
                value = compute()
                is_random = not torch.equal(before, torch.get_rng_state())
            if not is_random:
                self.assumed |= buffers
                return value
        out = func(*args, **kwargs)
        if isinstance(out, Tensor):
            self._constants[id(out)] = _Constant(out, out._version, compute, buffers)
        return out

    def _find_constants(self, arguments: list[Any]) -> dict[int, _Constant] | None:
        """The tensors among the arguments by their ids, or None if any argument depends on the images or
        the weights.
        """
        found = {}
        for a in arguments:
            if isinstance(a, (torch.SymInt, torch.SymFloat, torch.SymBool, torch.Generator, nn.Parameter)):
                return None
            if not isinstance(a, Tensor):
                continue
            known = self._constants.get(id(a))
            if known is None and not is_fake(a) and not a.is_inference():  # a plain attribute
                known = _Constant(a, a._version, a.clone, frozenset())
            if known is None or known.version != a._version:
                return None
            found[id(a)] = known
        return found
