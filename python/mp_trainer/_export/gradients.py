"""Keeps or refuses what changes a network's gradients without a trace in torch.export: autograd.Function, backward
hooks and Tensor.data.

The network first runs eagerly, under Gradients.observing, which finds out what each of them does. Gradients.tracing
then replaces them by operations that can be traced.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable, Iterator, Sequence
from typing import Any
from unittest import mock

import torch
from torch import Tensor, nn
from torch.autograd.function import FunctionCtx, _SingleLevelFunction
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import _disable_current_modes

from .apply import Handler, redirect_apply
from .check import FixedNoise
from .graph import ExportError

_library = torch.library.Library("mp_export", "DEF")
_library.define("with_gradient(Tensor y, Tensor x, Tensor? slope=None) -> Tensor")
torch.library.register_fake("mp_export::with_gradient", lambda y, *_: torch.empty_like(y), lib=_library)

_HOOK_ADVICE = "remove it, or do its work in a torch.autograd.Function"


def refuse_parameter_hooks(module: nn.Module) -> None:
    """Raises ExportError if a parameter has a hook. It needs the user's own module, because deepcopy drops them."""
    for name, p in module.named_parameters():
        if p._backward_hooks or p._post_accumulate_grad_hooks:
            raise ExportError(f"the parameter {name} has a gradient hook, which mp cannot run: {_HOOK_ADVICE}")


class Gradients:
    """What the custom gradients of one network do."""

    def __init__(self, net: nn.Module) -> None:
        self._net = net
        # by call: those of "elementwise" and "native" that describe its backward
        self._rules: dict[tuple[Any, ...], set[str]] = {}
        self._hooks: list[Callable[..., Any]] = []  # those that changed a gradient

    @property
    def has_functions(self) -> bool:
        return bool(self._rules)

    @contextlib.contextmanager
    def observing(self) -> Iterator[None]:
        """Watches eager forward and backward passes. Afterwards the modules have no backward hooks."""
        tables = [table for m in self._net.modules() for table in (m._backward_hooks, m._backward_pre_hooks)]
        for table in tables:
            table.update({key: self._watched(hook) for key, hook in table.items()})
        with _intercepting(self._net, self._observe, _TensorCalls(self._watched)):
            yield
        for table in tables:
            table.clear()

    def check(self) -> None:
        """Raises ExportError for a gradient that cannot be kept."""
        for hook in self._hooks:
            raise ExportError(
                f"{_place(hook)}this backward hook changes a gradient, and mp cannot run it: {_HOOK_ADVICE}"
            )
        for (function, *_), rules in self._rules.items():
            if not rules:
                raise ExportError(
                    f"{_place(function.backward)}mp cannot keep the backward of the autograd.Function "
                    f"{function.__name__}, because it does not "
                    "multiply the gradient element by element: "
                    "write it with detach, as in surrogate + (value - surrogate).detach()"
                )

    def tracing(self) -> contextlib.AbstractContextManager[None]:
        return _intercepting(self._net, self._trace, _TensorCalls(None))

    def _watched(self, hook: Callable[..., Any]) -> Callable[..., Any]:
        def watched(*args: Any) -> Any:
            given = args[1] if len(args) > 1 else args[0]  # the first of several is the module
            before = [g._version for g in _tensors(given)]
            result = hook(*args)
            is_replaced = result is not None and [id(g) for g in _tensors(result)] != [id(g) for g in _tensors(given)]
            if is_replaced or before != [g._version for g in _tensors(given)]:
                self._hooks.append(hook)
            return result

        return watched

    def _observe(self, function: Any, args: Sequence[Any], apply: Callable[[], Any]) -> Any:
        key = _call_key(function, args)
        if torch.is_grad_enabled() and key not in self._rules:
            self._rules[key] = set()  # a Function that calls itself is not probed again
            with _disable_current_modes(), FixedNoise():  # the probes are not part of the pass that is being recorded
                self._rules[key] = {
                    rule
                    for rule, holds in (("elementwise", _is_elementwise), ("native", _is_native))
                    if _passes(holds, function, args)
                }
        return apply()

    def _trace(self, function: Any, args: Sequence[Any], _apply: Callable[[], Any]) -> Any:
        if not torch.is_grad_enabled():
            return _forward(function, args)[0]
        rules = self._rules.get(_call_key(function, args))
        if not rules:
            raise ExportError(
                f"the autograd.Function {function.__name__} was not called like this in the eager pass, "
                "so its backward is unknown"
            )
        if "elementwise" not in rules:
            return _forward(function, args)[0]
        with torch.no_grad():
            y, ctx = _forward(function, args)
        result = _with_slopes(function, ctx, args, y)
        if any(saved is y for saved in ctx.saved_tensors):  # the second derivative also flows through the saved result
            ctx.to_save = tuple(result if saved is y else saved for saved in ctx.saved_tensors)
            result = _with_slopes(function, ctx, args, y)
        return result


def _call_key(function: Any, args: Sequence[Any]) -> tuple[Any, ...]:
    """Tells the calls of a Function apart by their options and ranks, which are the same for every batch size."""
    return function, *(
        a.dim() if isinstance(a, Tensor) else a if isinstance(a, (bool, float, str, type(None))) else None for a in args
    )


def _with_slopes(function: Any, ctx: _Context, args: Sequence[Any], y: Tensor) -> Tensor:
    """y with the gradient of an elementwise backward, whose result for a gradient of ones is the slope."""
    ones, result = torch.ones_like(y.detach()), y.detach()
    for x, slope in _backward(function, ctx, args, [ones]):
        if slope is not None:
            result = torch.ops.mp_export.with_gradient(result, x, slope)
    return result


# Running a Function without autograd


class _Context(FunctionCtx):
    """The ctx of a Function."""

    def __init__(self, args: Sequence[Any]) -> None:
        self.needs_input_grad = tuple(_is_float(a) for a in args)
        self.to_save = ()

    @property
    def saved_tensors(self) -> tuple[Tensor, ...]:
        return tuple(self.to_save)

    saved_variables = saved_tensors


def _forward(function: Any, args: Sequence[Any]) -> tuple[Any, _Context]:
    ctx = _Context(args)
    if function.setup_context is _SingleLevelFunction.setup_context:
        return function.forward(ctx, *args), ctx
    y = function.forward(*args)
    function.setup_context(ctx, args, y)
    return y, ctx


def _backward(
    function: Any, ctx: _Context, args: Sequence[Any], grads: list[Tensor]
) -> list[tuple[Tensor, Tensor | None]]:
    """Each floating-point input with its gradient."""
    results = function.backward(ctx, *grads)
    return [
        (x, grad)
        for x, grad in zip(args, results if isinstance(results, tuple) else (results,), strict=False)
        if _is_float(x)
    ]


def _passes(test: Callable[[Any, Sequence[Any]], bool], function: Any, args: Sequence[Any]) -> bool:
    try:
        return test(function, args)
    except Exception:  # noqa: BLE001 - the user's code may raise anything
        return False


def _is_elementwise(function: Any, args: Sequence[Any]) -> bool:
    """Reports whether the backward multiplies the gradient by a tensor. Extreme magnitudes reveal clipping."""

    def gradients(make: Callable[[Tensor], Tensor]) -> tuple[Tensor, list[tuple[Tensor, Tensor | None]]]:
        with torch.no_grad():
            inputs = [a.detach().clone() if isinstance(a, Tensor) else a for a in args]
            y, ctx = _forward(function, inputs)
            return make(y), _backward(function, ctx, inputs, [make(y)])

    slopes = gradients(torch.ones_like)[1]
    for scale in (1e-12, 1.0, 1e12):
        grad, results = gradients(lambda y, scale=scale: scale * _pattern(y))  # type: ignore[misc]
        for (x, got), (_, slope) in zip(results, slopes, strict=True):
            if (
                (got is None) != (slope is None)
                or got is not None
                and not (got.shape == x.shape == grad.shape and _is_close(got, grad * slope))
            ):
                return False
    return True


def _is_native(function: Any, args: Sequence[Any]) -> bool:
    """Reports whether the backward is the derivative of the forward.

    Larger inputs reveal a clamp with a straight-through gradient.
    """
    for spread, scale in ((0.0, 1.0), (100.0, 1e6)):
        inputs = [(a.detach() + spread * _pattern(a)).requires_grad_() if _is_float(a) else a for a in args]
        outputs = list(_tensors(_forward(function, inputs)[0]))
        grads = [scale * _pattern(y) for y in outputs]
        loss = sum((y * grad).sum() for y, grad in zip(outputs, grads, strict=True))
        wanted = torch.autograd.grad(loss, [a for a in inputs if _is_float(a)], materialize_grads=True)
        with torch.no_grad():
            results = _backward(function, _forward(function, inputs)[1], inputs, grads)
        if not all(
            _is_close(torch.zeros_like(x) if got is None else got.sum_to_size(x.shape), want)
            for (x, got), want in zip(results, wanted, strict=True)
        ):
            return False
    return True


def _pattern(like: Tensor) -> Tensor:
    """Numbers in [-1, 1] without structure."""
    return torch.arange(1, like.numel() + 1, dtype=torch.float64).square().sin().reshape(like.shape).to(like.dtype)


def _is_close(got: Tensor, want: Tensor) -> bool:
    return bool(
        torch.allclose(got, want, rtol=1e-4, atol=1e-4 * float(want.nan_to_num(0, 0, 0).abs().max()), equal_nan=True)
    )


# Interception


@contextlib.contextmanager
def _intercepting(net: nn.Module, handle: Handler, mode: TorchFunctionMode) -> Iterator[None]:
    """Runs net's forward under mode, and passes this thread's calls of a user's Function to handle."""
    forward = net.forward

    def intercepted(images: Tensor) -> Any:
        with redirect_apply(handle), mode:
            return forward(images)

    with mock.patch.object(net, "forward", intercepted):
        yield


class _TensorCalls(TorchFunctionMode):
    """Passes tensor hooks through watch.

    Without watch it drops them, and replaces Tensor.data and fake quantisation, for a trace.
    """

    def __init__(self, watch: Callable[[Callable[..., Any]], Callable[..., Any]] | None) -> None:
        super().__init__()
        self._watch = watch

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        if func is Tensor.register_hook:
            return func(args[0], self._watch(args[1])) if self._watch else mock.Mock()
        if not self._watch and getattr(func, "__self__", None) is Tensor.data:
            return args[0].detach() if func.__name__ == "__get__" else args[0].detach().copy_(args[1].detach())
        if not self._watch and func in _FAKE_QUANTIZERS:
            return _FAKE_QUANTIZERS[func](*args, **(kwargs or {}))
        return func(*args, **(kwargs or {}))


def _fake_quantize(input: Tensor, scale: Any, zero_point: Any, quant_min: int, quant_max: int) -> Tensor:
    """The gradient passes straight through to the input, except where it is out of range."""
    x, scale = input.detach(), scale.detach() if isinstance(scale, Tensor) else scale
    levels = (x * (1 / scale)).round() + zero_point
    in_range = (levels >= quant_min) & (levels <= quant_max)
    return (levels.clamp(quant_min, quant_max) - zero_point).detach() * scale + (input - x) * in_range


def _fake_quantize_per_channel(
    input: Tensor, scale: Tensor, zero_point: Tensor, axis: int, quant_min: int, quant_max: int
) -> Tensor:
    shape = [-1] + [1] * (input.dim() - 1 - axis)
    return _fake_quantize(input, scale.view(shape), zero_point.view(shape), quant_min, quant_max)


_FAKE_QUANTIZERS: dict[Any, Callable[..., Tensor]] = {
    torch.fake_quantize_per_tensor_affine: _fake_quantize,
    torch.fake_quantize_per_channel_affine: _fake_quantize_per_channel,
}


def _is_float(a: Any) -> bool:
    return isinstance(a, Tensor) and a.is_floating_point()


def _tensors(a: Any) -> list[Tensor]:
    return [t for t in (a if isinstance(a, (list, tuple)) else [a]) if isinstance(t, Tensor)]


def _place(function: Any) -> str:
    """Where a function is defined, as the beginning of a sentence."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return f'File "{code.co_filename}", line {code.co_firstlineno}, in {code.co_name}: ' if code else ""
