"""Finds the image sizes at which a traced graph equals its module.

A trace fixes whatever the module computes from the size.
"""

import dis
import functools
import inspect
import warnings
from collections.abc import Callable, Mapping, Sequence
from types import CodeType
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import FakeTensorMode
from torch.overrides import TorchFunctionMode

from ..exported import Exported, SizeWarning
from ..inputspec import MAX_SIZE, MIN_SIZE
from .check import LOGIT_TOLERANCE, Recorder

_STEP = 32  # the total stride of most networks
_MAX_LITERAL_SIZE = 512  # larger images are slow to compare

Described = dict[str, Any]


class _Pass(NamedTuple):
    logits: Tensor
    paddings: list[list[int]]
    reads_sizes: bool
    is_reliable: bool  # false if the network contains a loaded one that was not exported for this size


def generalize(
    net: nn.Module, described: Described, tensors: Mapping[str, Tensor], images: Callable[[int], Tensor]
) -> Described:
    """The graph with any_side and side_step, adapted to other sizes if it holds for them.

    images returns a batch of a size.
    """
    size = described["side"]
    wanted = functools.cache(lambda side: _run(net, images(side)))

    def compare(graph: nn.Module, side: int) -> bool | None:
        """None if the module or the graph fails at that size, so that there is no result to be wrong."""
        want = wanted(side)
        if want and not want.is_reliable:
            return False
        got = want and _run(graph, images(side))
        if not want or not got or got.logits.shape != want.logits.shape or want.logits.shape[1] != described["classes"]:
            return None
        return torch.allclose(
            got.logits, want.logits, rtol=0, atol=LOGIT_TOLERANCE * float(want.logits.nan_to_num(0, 0, 0).abs().max())
        )

    resizable = _by_patches(described)
    graph = Exported(resizable, tensors)
    if not all(compare(graph, size + more) for more in (_STEP, 3 * _STEP)):
        return described | {"any_side": False}
    if (larger := wanted(size + _STEP)) and not larger.reads_sizes:
        return resizable | {"any_side": True}
    # At every stage of a network, maps have an even size for the first of these, and an odd size for the second.
    even = _STEP if wanted(_STEP) else size + -size % _STEP
    parities = even, even + 1
    if (padded := _with_same_padding(resizable)) != resizable:
        candidate = Exported(padded, tensors)
        passes = [(wanted(side), _run(candidate, images(side))) for side in parities]
        # otherwise the padding is constant
        if all(want and got and want.paddings == got.paddings for want, got in passes):
            resizable, graph = padded, candidate
    smallest, largest = MIN_SIZE + (size - MIN_SIZE) % _STEP, MAX_SIZE - (MAX_SIZE - size) % _STEP
    sides = {smallest, 28, *parities}
    for literal in _list_literal_sizes(net):
        sides |= {literal, literal + 1, literal + _STEP - (literal - size) % _STEP}
    if _call_names(net, images(size + _STEP).shape) != _call_names(
        net, (*images(smallest).shape[:2], largest, largest)
    ):
        sides.add(largest)
    wrong = [side for side in sides if compare(graph, side) is False]
    if any((side - size) % _STEP == 0 for side in wrong):
        return described | {"any_side": False}
    return resizable | {"any_side": True} | ({"side_step": _STEP} if wrong else {})


def _list_literal_sizes(net: nn.Module) -> set[int]:
    """Returns the integers in the code of the forward pass that may be compared with an image size."""
    codes = {code for module in net.modules() for code in _list_forward_code(module)}
    # co_consts lacks the integers below 256.
    steps = [step for code in codes for step in dis.get_instructions(code)]
    constants = [step.argval for step in steps if step.opname in ("LOAD_CONST", "LOAD_SMALL_INT")]
    numbers = [n for value in constants for n in (value if isinstance(value, (tuple, frozenset)) else [value])]
    return {n for n in numbers if isinstance(n, int) and MIN_SIZE <= n <= _MAX_LITERAL_SIZE}


def _list_forward_code(module: nn.Module) -> set[CodeType]:
    """Returns the code of forward, of the methods that it names, and of what is nested in them."""
    scopes = [vars(module), *(vars(base) for base in type(module).__mro__ if base is not nn.Module)]

    def find_code(name: str) -> list[Any]:
        return [getattr(inspect.unwrap(scope[name]), "__code__", None) for scope in scopes if callable(scope.get(name))]

    found: set[CodeType] = set()
    pending = find_code("forward")
    while pending:
        code = pending.pop()
        if isinstance(code, CodeType) and code not in found:
            found.add(code)
            pending += code.co_consts
            pending += [inner for name in code.co_names for inner in find_code(name)]
    return found


def _run(net: nn.Module, images: Tensor) -> _Pass | None:
    """None if the network does not take the images."""
    try:
        with warnings.catch_warnings(record=True) as caught, torch.no_grad(), Recorder() as recorder, _Calls() as calls:
            warnings.simplefilter("always", SizeWarning)
            logits = net.eval()(images)
    except Exception:  # noqa: BLE001 - the user's code may raise anything
        return None
    is_reliable = not any(warning.category is SizeWarning for warning in caught)
    # A fixed pool before view(-1, C) turns the rest of the map into more rows.
    return _Pass(logits, recorder.paddings, calls.reads_sizes, is_reliable) if len(logits) == len(images) else None


class _Calls(TorchFunctionMode):
    """Records the functions that return tensors, and whether the network reads a tensor's size."""

    def __init__(self) -> None:
        super().__init__()
        self.names: list[str] = []
        self.reads_sizes = False

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        out = func(*args, **(kwargs or {}))
        if isinstance(out, Tensor):
            self.names.append(getattr(func, "__name__", ""))
        self.reads_sizes |= isinstance(out, torch.Size) or func in (
            Tensor.size,
            Tensor.numel,
            Tensor.__len__,
            torch.numel,
        )
        return out


def _call_names(net: nn.Module, shape: Sequence[int]) -> list[str]:
    """The functions that the network calls for images of a shape.

    Nothing is computed, so large images cost no more than small ones.
    """
    try:
        with torch.no_grad(), FakeTensorMode(allow_non_fake_inputs=True), _Calls() as calls:
            net.eval()(torch.empty(shape))
    except Exception:  # noqa: BLE001 - the user's code may raise anything
        return []
    return calls.names


def _by_patches(described: Described) -> Described:
    """A vision transformer that interpolates its position embeddings to the grid of patches, with that grid following
    the images' size.
    """
    values = described["values"]
    first = next((v for v in values if v[0] == "conv2d" and len(v) > 4), None)
    patch = first[4][0] if first else 1
    grid = [described["side"] // patch] * 2
    resizing = [v for v in values if v[0].startswith("upsample_") and v[2] == grid]
    if not resizing:
        return described
    return described | {"values": [[*v[:2], [{"patch": patch}] * 2, *v[3:]] if v in resizing else v for v in values]}


def _with_same_padding(described: Described) -> Described:
    """The graph with TensorFlow's SAME padding instead of each constant padding before a strided
    convolution or pool.
    """
    values = list(described["values"])
    for reader in described["values"]:
        if not (window := _strided_window(reader, values)):
            continue
        at = int(reader[1][1:])
        op, *args = values[at]
        if op == "pad" and args[2:3] in ([], ["constant"]):
            values[at] = ["pad_same", args[0], *window, args[3] if len(args) > 3 else 0.0]
    return described | {"values": values}


def _strided_window(value: list[Any], values: list[list[Any]]) -> tuple[int, int] | None:
    """The kernel size and stride of a convolution or pool whose stride is above 1."""
    op, *args = value
    if op == "conv2d" and len(args) > 3 and (weight := _stored_source(args[1], values)):
        kernel, stride = weight[2][-1], args[3]
    elif op in ("max_pool2d", "avg_pool2d") and len(args) > 2:
        kernel, stride = args[1][0], args[2]
    else:
        return None
    return (kernel, stride[0]) if stride and stride[0] > 1 else None


def _stored_source(value: Any, values: list[list[Any]]) -> list[Any] | None:
    """The parameter or buffer that a weight is computed from, as in weight standardisation."""
    while isinstance(value, str) and value.startswith("%"):
        op, *args = found = values[int(value[1:])]
        if op in ("parameter", "buffer"):
            return found if len(args[1]) == 4 else None
        value = args[0] if args else None
    return None
