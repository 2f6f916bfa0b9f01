"""Finds what a training method cannot do while it is traced, and explains it with the user's line."""

import difflib
import functools
import linecache
import os
import random
import re
import sys
import sysconfig
import traceback
from collections.abc import Callable, Iterator, Sequence
from types import FrameType
from typing import Any
from unittest import mock

import numpy as np
import torch
from torch import Tensor
from torch.fx import Node
from torch.fx.experimental.proxy_tensor import get_proxy_mode
from torch.overrides import TorchFunctionMode

from .._export.graph import ExportError
from ..export import _first_line
from ..method import Shard
from .functions import call_substitute

_PACKAGES = [os.path.dirname(path) for path in (torch.__file__, np.__file__, os.path.dirname(__file__))]
_LIBRARIES = tuple(
    os.path.abspath(folder) + os.sep
    for folder in (*_PACKAGES, sysconfig.get_path("stdlib"), sysconfig.get_path("purelib"))
)
_SHARD_SIZES = (2, 3, 4, 5, 8, 63, 64, 4096, 65536)  # for which a trace's assumptions must hold
_SHARD_SIZE = re.compile(r"\(s\d+\)")  # as PyTorch's errors print it

_BRANCH = (
    "Python cannot see the values of a traced tensor, not even of s.progress or s.eps: "
    "use torch.where, or multiply by a mask"
)
_DEVICE = "mp selects the device: remove this, or use s.x.device"
_GRADIENT = "mp computes the gradients: for that of an input, use a = s.leaf(a) and s.grad(loss, a)"
_MASK = "the size of the result depends on the data: multiply by the mask, or use torch.where"
_RANDOM = "these random numbers would differ between workers: use s.uniform or s.normal"
SHARD_SIZE_ADVICE = (
    "this works for some shard sizes only: "
    "use operations on whole tensors instead of a size as a Python number, and a mask for a part of the shard"
)
_ADVICE = {
    name: advice
    for advice, names in {
        _BRANCH: "__bool__ __int__ __float__ __index__ item tolist numpy __array__ equal allclose",
        _DEVICE: "cuda",
        _GRADIENT: "grad backward requires_grad_ retain_grad register_hook get:grad set:grad set:requires_grad",
        _MASK: "nonzero argwhere masked_select unique unique_consecutive",
        _RANDOM: "rand randn randint rand_like randn_like randint_like randperm normal normal_ "
        "uniform_ random_ exponential_ bernoulli bernoulli_ "
        "multinomial poisson dropout dropout2d gumbel_softmax _sample_dirichlet _standard_gamma",
        "a traced tensor cannot be replaced: write x = s.leaf(value) instead of x.data = value": "set:data",
    }.items()
    for name in names.split()
}


def explain(error: Exception, name: str) -> ExportError:
    """An error of a method's code, with the user's line."""
    frames = [f for f in traceback.extract_tb(error.__traceback__) if _is_own(f.filename)]
    place = (
        f'File "{frames[-1].filename}", line {frames[-1].lineno}, in {frames[-1].name}: {frames[-1].line}'
        if frames
        else name
    )
    text = _SHARD_SIZE.sub("(N)", _first_line(error))
    if "Constraints violated" in text:
        text = SHARD_SIZE_ADVICE
    elif isinstance(error, AttributeError) and any(
        error.obj is network for network in (Shard.net, Shard.teacher, Shard.ema)
    ):
        text = (
            'the networks are functions, not modules: select a mode as in s.net(x, "eval"); '
            "only s.ascend reaches the weights"
        )
    elif isinstance(error, AttributeError) and isinstance(error.obj, Shard):
        members = ["x", "y", *(member for member in vars(Shard) if not member.startswith("_"))]
        similar = difflib.get_close_matches(error.name or "", members, 1)
        text = f"s.{error.name} does not exist: " + (
            f"did you mean s.{similar[0]}?" if similar else f"the shard has {', '.join(members)}"
        )
    elif not isinstance(error, ValueError):
        text = f"{type(error).__name__}: {text}"
    return ExportError(text if text.startswith('File "') else f"{place}: {text}")


def may_depend_on_dataset(error: BaseException | None) -> bool:
    """Reports whether an error of tracing may come from a constant that has the dataset's shape."""
    return isinstance(error, (RuntimeError, IndexError)) and not _SHARD_SIZE.search(_first_line(error))


def read_generators() -> tuple[Any, ...]:
    """The states of Python's and NumPy's global random number generators."""
    _, key, *position = np.random.get_state()
    return random.getstate(), bytes(key), *position


def find_drawing_line(run: Callable[[], object]) -> str:
    """Calls run, and returns the user's first line that draws from a global generator, as the beginning
    of a sentence.
    """
    before, line = read_generators(), ""

    def follow(frame: FrameType, event: str, _argument: Any) -> Any:
        nonlocal line
        if not _is_own(frame.f_code.co_filename):
            return None
        if read_generators() == before:
            stack = traceback.walk_stack(frame.f_back if event == "return" else frame)
            line = next((_format_line(f, number) for f, number in stack if _is_own(f.f_code.co_filename)), "")
        return follow

    debugger = sys.gettrace()
    sys.settrace(follow)
    try:
        run()
    finally:
        sys.settrace(debugger)
    return line if read_generators() != before else ""


def _format_line(frame: FrameType, number: int) -> str:
    path = frame.f_code.co_filename
    return f'File "{path}", line {number}, in {frame.f_code.co_name}: {linecache.getline(path, number).strip()}: '


@functools.cache
def _is_own(path: str) -> bool:
    return not os.path.abspath(path).startswith(_LIBRARIES) and not path.startswith(("<frozen", "<string", "<eval"))


def current_line() -> str:
    """The innermost line of the traced method's source that is running, as the beginning of a sentence."""
    for frame, number in traceback.walk_stack(sys._getframe()):
        if frame.f_code is MistakeDetector.run.__code__:
            break
        if _is_own(frame.f_code.co_filename):
            return _format_line(frame, number)
    return ""


def own_line(node: Node) -> str:
    """The line of the user's source that a node is from, as the beginning of a sentence."""
    return str(node.stack_trace) if _is_marked(node) else ""


def _is_marked(node: Node) -> bool:
    return (node.stack_trace or "").endswith(": ")


class _Guards(list[Any]):
    """The assumptions that tracing makes about the shard's size.

    torch.export checks them only at its end, when their lines are lost.
    """

    violation = ""

    def append(self, guard: Any) -> None:
        super().append(guard)
        if not self.violation and not all(
            guard.expr.subs(dict.fromkeys(guard.expr.free_symbols, n)) for n in _SHARD_SIZES
        ):
            self.violation = current_line() + SHARD_SIZE_ADVICE


class MistakeDetector(TorchFunctionMode):
    """Fails at the call of what cannot be traced, while the user's line is on the stack, and records that line for
    later errors.
    """

    last_line = ""
    """The line of the method's last tensor operation."""

    def run(self, method: Callable[[Shard], Tensor], s: Shard) -> Tensor:
        """Calls a method on a shard that torch.export is tracing."""
        size: Any = s.x.shape[0]
        self._samples: int = size.node.hint
        guards = size.node.shape_env.guards = _Guards(size.node.shape_env.guards)
        try:
            # Distributions check their arguments by branching on them.
            with mock.patch.object(torch.distributions.Distribution, "_validate_args", False), self:
                return method(s)
        except RuntimeError as error:
            if _SHARD_SIZE.search(_first_line(error)):  # shapes do not match, and comparing them made the assumption
                guards.violation = ""
            raise
        finally:
            size.node.shape_env.guards = list(guards)
            if guards.violation:  # It may be the cause of a later error.
                raise ValueError(guards.violation)

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        name, kwargs = getattr(func, "__name__", ""), kwargs or {}
        if name in ("__get__", "__set__"):
            name = f"{name.strip('_')}:{getattr(func.__self__, '__name__', '')}"
        if advice := _find_mistake(name, args, kwargs):
            raise ValueError(advice)
        if name == "__format__":
            return "?"  # for print, whose output tracing discards
        if name == "get:data":
            result = args[0].detach()
        elif name in ("chunk", "tensor_split", "split") and (parts := self._split_copies(name, args, kwargs)):
            result = parts
        elif (result := call_substitute(name, args, kwargs)) is NotImplemented:
            result = func(*args, **kwargs)
        if next(tensors_in(result), None) is not None or name == "__setitem__":
            self._mark_new_nodes()
        return result

    def _split_copies(self, name: str, args: Sequence[Any], kwargs: dict[str, Any]) -> tuple[Tensor, ...]:
        """Splits concatenated shards into equal parts, or returns none.

        PyTorch's own functions would fix the shard's size.
        """
        x, amount, *rest = (*args, *(value for key, value in kwargs.items() if key != "dim"))
        dim = rest[0] if rest else kwargs.get("dim", 0)
        if (
            not isinstance(x, Tensor)
            or not isinstance(x.shape[dim], torch.SymInt)
            or not isinstance(amount, torch.SymInt if name == "split" else int)
        ):
            return ()
        total: Any = x.shape[dim]
        parts = total.node.expr / (amount.node.expr if isinstance(amount, torch.SymInt) else total.node.expr / amount)
        if not parts.is_Integer or total.node.hint % (int(parts) * self._samples):
            return ()
        dim %= x.dim()
        return tuple(x.unflatten(dim, (int(parts), -1)).select(dim, i) for i in range(int(parts)))

    def _mark_new_nodes(self) -> None:
        """Records the user's line in the nodes of the last call.

        torch.export itself keeps only the lines of functions called forward.
        """
        mode, self.last_line = get_proxy_mode(), current_line()
        for node in reversed(mode.tracer.graph.nodes) if mode and self.last_line else ():
            if _is_marked(node) or node.op == "placeholder":
                return
            node.stack_trace = self.last_line


def _find_mistake(name: str, args: Sequence[Any], kwargs: dict[str, Any]) -> str:
    """Returns advice if a call cannot be traced, and otherwise an empty string."""
    if name in _ADVICE:
        return _ADVICE[name]
    devices = [
        a for a in (*(args[1:] if name == "to" else ()), kwargs.get("device")) if isinstance(a, (str, torch.device))
    ]
    if any(torch.device(device).type != "cpu" for device in devices):
        return _DEVICE
    if name == "__len__" and args[0].dim() and isinstance(args[0].shape[0], torch.SymInt):
        return (
            "len fixes the shard's size, which varies: "
            "use x.shape[0] in shapes, or torch.zeros_like and similar functions"
        )
    is_indexing = name == "__getitem__" or name == "__setitem__" and any(value.dim() for value in tensors_in(args[2]))
    if (
        is_indexing
        and any(t.dtype == torch.bool for t in tensors_in(args[1]))
        or name == "where"
        and len(args) + len(kwargs) == 1
    ):
        return _MASK
    if name == "cross_entropy" and (args[1] if len(args) > 1 else kwargs["target"]).is_floating_point():
        return "F.cross_entropy with probabilities fixes the shard's size: use mp_trainer.ce"
    if name == "one_hot" and (args[1] if len(args) > 1 else kwargs.get("num_classes", -1)) == -1:
        return "the number of columns would depend on the labels: write F.one_hot(labels, s.classes)"
    if any(t.requires_grad for t in tensors_in([*args, *kwargs.values()])):
        return "mp trains only s.net, and this tensor has other parameters: detach it, or pass its network as --teacher"
    if not torch.is_grad_enabled() and _is_in_custom_function():
        return (
            "the trace would lose the backward of this autograd.Function: "
            "write surrogate + (value - surrogate).detach()"
        )
    return ""


def _is_in_custom_function() -> bool:
    # Unlike no_grad, Function.apply also disables forward-mode gradients. In torch 2.16 it has no frame on the stack.
    return not torch._C._is_fwd_grad_enabled() and not torch.is_inference_mode_enabled()


def tensors_in(a: Any) -> Iterator[Tensor]:
    if isinstance(a, Tensor):
        yield a
    elif isinstance(a, (list, tuple)):
        for x in a:
            yield from tensors_in(x)
