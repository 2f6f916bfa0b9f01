"""Compares an exported graph with the module that it came from: logits, gradients and running statistics, in both
modes.
"""

import collections
import contextlib
import pickle
import random
import warnings
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from ..exported import Exported
from .graph import ExportError

_TOLERANCE, LOGIT_TOLERANCE = 1e-3, 1e-4  # relative to a tensor's largest element
_MOST_ELEMENTS = 1 << 16  # that are kept of a weight's gradient
_UNUSED_SEED = 0x6D70
# Operations that may change the example's results too little to notice, and those of other images much more.
_LIMITERS = ("clamp", "hardtanh", "maximum", "minimum", "round", "floor", "ceil", "trunc", "nan_to_num")

Results = dict[tuple[str, str], Tensor]  # by kind and name


def example_images(channels: int, size: int, mean: Sequence[float], std: Sequence[float]) -> Tensor:
    """A dark and a bright image with smooth areas, texture and saturated pixels, in [0, 1] and then normalised.

    They are always the same.
    """
    generator = torch.Generator().manual_seed(size)
    smooth = F.interpolate(torch.rand(2, channels, 5, 5, generator=generator), size, mode="bilinear")
    pixels = smooth + 0.3 * torch.rand(smooth.shape, generator=generator) + torch.tensor([-0.35, 0.05]).view(2, 1, 1, 1)
    return (pixels.clamp(0, 1) - torch.tensor(mean[:channels]).view(-1, 1, 1)) / torch.tensor(std[:channels]).view(
        -1, 1, 1
    )


class FixedNoise(TorchDispatchMode):
    """Replaces random numbers by ones that depend only on their count, so that two ways to write a network draw the
    same.
    """

    has_drawn = False

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        out = func(*args, **(kwargs or {}))
        name = func._opname.removesuffix("_").removesuffix("_like")
        if name not in ("rand", "uniform", "exponential", "randn", "normal", "bernoulli", "randint"):
            return out
        self.has_drawn = True
        given = dict(zip((a.name for a in func._schema.arguments), args, strict=False)) | (kwargs or {})
        u = torch.rand(out.shape, dtype=torch.float32, generator=torch.Generator().manual_seed(out.numel())).to(
            torch.promote_types(out.dtype, torch.float32)
        )
        if name in ("randn", "normal"):
            return out.copy_(torch.special.ndtri(u.clamp_min(1e-7)) * given.get("std", 1) + given.get("mean", 0))
        if name == "bernoulli":
            return out.copy_(u >= 1 - given.get("p", 0.5 if func._opname == "bernoulli_" else args[0]))
        if name == "randint":
            return out.copy_((u * (given["high"] - given.get("low", 0))).floor() + given.get("low", 0))
        if name == "exponential":
            return out.copy_(torch.log1p(-u) / -given.get("lambd", 1))
        return out.copy_(u * (given.get("to", 1) - given.get("from", 0)) + given.get("from", 0))


class Recorder(FixedNoise):
    """Also records a pass's paddings, the operations that limit or round values, and the ids of the parameters that it
    reads.
    """

    def __init__(self) -> None:
        super().__init__()
        self.paddings: list[list[int]] = []
        self.limiters: collections.Counter[str] = collections.Counter()
        self.parameters: set[int] = set()

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        name = func._opname.removesuffix("_").removesuffix("_min").removesuffix("_max")
        if name in _LIMITERS:
            self.limiters[name] += 1
        elif func._opname == "constant_pad_nd" and any(args[1]):
            self.paddings.append(list(args[1]))
        self.parameters |= {id(a) for a in args if isinstance(a, nn.Parameter)}
        return super().__torch_dispatch__(func, types, args, kwargs)


class Reference:
    """The results of net, a copy of the user's module original. With is_inference, only those of evaluation mode."""

    def __init__(
        self, net: nn.Module, name: str, images: Tensor, original: nn.Module, *, is_inference: bool = False
    ) -> None:
        self._net, self._name, self._images = net, name, images
        self._results: dict[bool, Results | Exception] = {}
        self._is_inference = is_inference
        passes = {False: Recorder()} if is_inference else {False: Recorder(), True: Recorder()}
        for training, recorder in passes.items():
            with _refusing_other_randomness(name):
                try:
                    self._results[training] = _run(net, images, training, recorder)
                except Exception as error:  # noqa: BLE001 - the tracer may explain it better, so compare raises it
                    self._results[training] = error
        self.is_randomized = passes[False].has_drawn
        self._only_in_evaluation: collections.Counter[str] = collections.Counter()
        if is_inference:
            return
        self._only_in_evaluation = passes[False].limiters - passes[True].limiters
        for shared, p in original.named_parameters():
            if id(p) in passes[True].parameters:  # the graph would have a constant, which is not trained
                raise ExportError(
                    f"{name} reads its parameter {shared} through a global variable or a nested function: "
                    "read it from self"
                )

    def compare(self, written: Exported) -> None:
        """Raises ExportError if the graph differs from the module. It changes the graph's dtype."""
        for training, want in reversed(self._results.items()):
            if isinstance(want, Exception):
                raise ExportError(f"{self._name} fails in {_mode(training)} mode: {first_line(want)}") from want
            if ("gradient", "") not in want:
                warnings.warn(
                    f"PyTorch's backward pass fails for {self._name}, "
                    f"so its gradients in {_mode(training)} mode are not checked",
                    stacklevel=5,
                )
            try:
                difference = self._difference(
                    _run(written.float(), self._images, training, FixedNoise()), want, written
                )
            except Exception as error:
                raise ExportError(f"{self._name} cannot be computed from its graph: {first_line(error)}") from error
            if difference and not self._agrees_in_float64(written, training):
                raise ExportError(self._explain(*difference, training))
        for operation in self._only_in_evaluation:
            raise ExportError(
                f"{self._name} calls {operation} only in evaluation mode, but mp trains one network for both: "
                "call it in both modes"
            )

    def _agrees_in_float64(self, written: Exported, training: bool) -> bool:
        """Rules out rounding, which batch norm over two images can amplify greatly."""
        try:
            got, want = (
                _run(net.double(), self._images.double(), training, FixedNoise()) for net in (written, self._net)
            )
        except Exception:  # noqa: BLE001 - the module may work in float32 only
            return False
        finally:
            self._net.float()
        return self._difference(got, want, written) is None

    def _difference(self, got: Results, want: Results, written: Exported) -> tuple[str, str] | None:
        """The first result that differs."""
        values = written.described["values"]
        statistics = {
            values[int(a[1:])][1] for v in values if v[0] in ("batch_norm", "instance_norm") for a in v[4:6] if a
        }
        aliases: dict[Tensor, list[str]] = {}  # the graph may use a shared weight under any of its names
        for name, p in self._net.named_parameters(remove_duplicate=False):
            aliases.setdefault(p, []).append(name)
        got = got | {
            ("gradient", names[0]): sum(got.get(("gradient", n), torch.zeros(())) for n in names)
            for names in aliases.values()
        }
        # A bias before a norm has a gradient of zero, of which only rounding errors remain.
        floor = 1e-3 * max((_peak(t) for (kind, name), t in want.items() if kind == "gradient" and name), default=0.0)
        for (kind, name), value in want.items():
            if kind == "buffer" and name not in statistics:
                continue
            limit = (LOGIT_TOLERANCE if kind == "logits" else _TOLERANCE) * max(
                _peak(value), floor if kind == "gradient" and name else 0.0
            )
            other = got.get((kind, name), torch.tensor(torch.nan))
            if (
                other.dim()
                and other.shape != value.shape
                or not torch.allclose(other.to(value.dtype).expand_as(value), value, rtol=0, atol=limit, equal_nan=True)
            ):
                return kind, name
        return None

    def _explain(self, kind: str, name: str, training: bool) -> str:
        if not training and not self._is_inference:
            return (
                f"{self._name} computes something else in evaluation than in training, "
                "beside dropout, drop path, noise and batch norm: "
                "mp trains one network for both. Look for `if self.training` in its forward"
            )
        name = name.removeprefix("net.")
        if kind == "gradient":
            return (
                f"the graph of {self._name} has another gradient for {name or 'the images'} than the module: "
                "something that torch.export does not "
                "see changes it, such as a hook on a grad_fn, a global hook, "
                "torch.inference_mode or `if x.requires_grad`"
            )
        return (
            f"the graph of {self._name} gives other {'logits' if kind == 'logits' else 'values of ' + name} "
            "than the module: "
            "its forward depends on something that torch.export does not see, "
            "such as a Python counter or the batch size"
        )


def _run(net: nn.Module, images: Tensor, training: bool, noise: FixedNoise) -> Results:
    """One forward and backward pass, which leaves the buffers as they were.

    Weights get gradients only in training mode.
    """
    buffers = {name: b.clone() for name, b in net.named_buffers()}
    leaves = {"": images.clone().requires_grad_()} | {
        name: p for name, p in net.named_parameters() if training and p.requires_grad
    }
    try:
        with noise:
            logits = net.train(training)(leaves[""].clone())
        results = {("logits", ""): logits.detach()} | {
            ("buffer", name): b.clone() for name, b in net.named_buffers() if training
        }
        # The second term keeps the loss differentiable if the network detaches everything.
        loss = (logits * torch.arange(1, logits.numel() + 1).view(logits.shape).sin()).sum() + 0 * leaves[""].sum()
        with contextlib.suppress(RuntimeError):
            grads = torch.autograd.grad(loss, list(leaves.values()), materialize_grads=True)
            results |= {("gradient", name): _sample(g) if name else g for name, g in zip(leaves, grads, strict=True)}
        return results
    finally:
        for name, b in net.named_buffers():
            b.data = buffers.get(name, b)


def _sample(t: Tensor) -> Tensor:
    return t.flatten()[:: t.numel() // _MOST_ELEMENTS | 1].clone()


def _peak(t: Tensor) -> float:
    return float(t.nan_to_num(0, 0, 0).abs().max()) if t.numel() else 0.0


def _mode(training: bool) -> str:
    return "training" if training else "evaluation"


@contextlib.contextmanager
def _refusing_other_randomness(name: str) -> Iterator[None]:
    """A trace would freeze the numbers of Python's and NumPy's generators, and would ignore a seed."""

    def states() -> bytes:
        return pickle.dumps((random.getstate(), np.random.get_state()))

    before = states()
    torch.default_generator.manual_seed(_UNUSED_SEED)
    yield
    if states() != before:
        raise ExportError(
            f"{name} draws random numbers with Python or NumPy, which would become constants: "
            "use torch.rand_like or a similar function"
        )
    if torch.initial_seed() != _UNUSED_SEED:
        raise ExportError(
            f"{name} seeds PyTorch's generator in its forward, but mp draws fresh noise for each pass: "
            "keep fixed noise in a buffer"
        )


def first_line(error: BaseException) -> str:
    lines = [line.strip() for line in str(error).splitlines() if line.strip()]
    return lines[0].rstrip(".") if lines else type(error).__name__
