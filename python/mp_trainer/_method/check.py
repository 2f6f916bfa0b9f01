"""Compares the trace of a training method, an attack or a loss with the function, on small networks."""

import copy
import functools
from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor, nn

from .._export.graph import ExportError
from ..export import _first_line, _quiet
from ..exported import Exported
from ..method import MAX_VIEWS, Shard
from .mistakes import explain, find_drawing_line, own_line, read_generators
from .runtime import MethodState
from .trace import PREFIX, Method, MethodGraph, Sizes, trace
from .warnings import find_shard_wide_lines

_TRIAL_EPS = {"linf": 8 / 255, "l2": 0.5, "l1": 12.0}
_SAMPLES = 6  # of the shard on which the trace is checked
_MAIN_RESULTS = ("loss", "gradients", "perturbations")  # of a trial
_TOLERANCE = 1e-3  # relative; rounding can flip the sign of a gradient's element


class _ConstantLossError(Exception):
    """The method's loss has no gradient."""


class _Interpreter(Exported):
    """Runs a method's values on an eager shard."""

    def __init__(self, described: Mapping[str, Any], shard: Shard, adversarial: Tensor | None = None) -> None:
        values = described["values"]
        network = {
            "version": 1,
            "side": 0,
            "constants": described["constants"],
            "result": f"%{len(values) - 1}",
            "values": values,
        }
        super().__init__(network, {})
        self._shard, self._adversarial = shard, adversarial

    def _supports(self, op: str) -> bool:
        return op.startswith(PREFIX) or super()._supports(op)

    def _call(self, op: str, args: list[Any]) -> Any:
        if op in (PREFIX + "result", PREFIX + "output"):
            return args[0]
        if op == PREFIX + "adversarial":
            return self._adversarial
        return self._shard._run(op.removeprefix(PREFIX), *args) if op.startswith(PREFIX) else super()._call(op, args)


class _Trial:
    """Small random networks and one random shard, which are the same each time."""

    def __init__(self, graph: MethodGraph, sizes: Sizes, dtype: torch.dtype, batch_norm: bool) -> None:
        def network(size: str) -> nn.Module:
            norm = nn.BatchNorm2d(4) if batch_norm else nn.Identity()
            layers = [
                nn.Conv2d(sizes.channels, 4, 3, padding=1),
                norm,
                nn.SiLU(),
                nn.AdaptiveAvgPool2d(2),
                nn.Flatten(),
            ]
            features = getattr(sizes, size) if size in graph.visible_sizes else 16
            layers += [] if features == 16 else [nn.Linear(16, features)]
            return nn.Sequential(*layers, nn.Linear(features, sizes.classes)).to(dtype)

        with torch.random.fork_rng(devices=[]):
            torch.manual_seed(0)
            self.net, self.teacher, self.ema = network("features"), network("teacher_features"), network("features")
            brightness = torch.rand(_SAMPLES, sizes.channels, 1, 1, dtype=dtype)
            self.views = [
                brightness * torch.rand(_SAMPLES, sizes.channels, sizes.image_size, sizes.image_size, dtype=dtype)
                for _ in range(MAX_VIEWS)
            ]
        with torch.no_grad():  # half of the labels are predicted, so that masks of correct samples are mixed
            self.y = (self.net.eval()(self.views[0]).argmax(1) + torch.arange(_SAMPLES) % 2) % sizes.classes
        self.classes, self.norm, self.kind = sizes.classes, sizes.norm, graph.kind

    def run(self, method: Method, shards: int) -> dict[str, Tensor]:
        """The results of a function, by their descriptions, with the samples divided into shards."""
        return self._train(method, shards) if self.kind == "training" else self._attack(method, shards)

    def _attack(self, method: Method, shards: int) -> dict[str, Tensor]:
        parts = [self._attack_shard(method, ids) for ids in torch.arange(_SAMPLES).chunk(shards)]
        return {what: torch.cat([part[what].detach().double() for part in parts]) for what in parts[0]}

    def _attack_shard(self, method: Method, ids: Tensor) -> dict[str, Tensor]:
        x, y = self.views[0][ids], self.y[ids]
        threat: dict[str, Any] = {
            "eps": _TRIAL_EPS[self.norm],
            "norm": self.norm,
            "target_class": (y + 1) % self.classes,
        }
        s = Shard(self.net, x.clone(), y, teacher=self.teacher, classes=self.classes, keys=ids, **threat)
        if self.kind == "attack":
            return {"perturbations": _call_without_draws(lambda: method(s)) - x}
        adversarial = x.lerp(self.views[1][ids], 0.1).requires_grad_()
        loss = _call_without_draws(lambda: method(s, adversarial))
        gradient = torch.autograd.grad(loss.sum(), adversarial, allow_unused=True)[0] if loss.requires_grad else None
        if gradient is None:
            raise _ConstantLossError
        return {"loss": loss, "gradients": gradient}

    def _train(self, method: Method, shards: int) -> dict[str, Tensor]:
        """The results of two steps, early and late in a run. The second reads the state that the first wrote."""
        results: dict[str, Tensor] = {}
        state = MethodState()
        for step, progress in ((0, 0.0), (1001, 0.9)):
            net, losses, computed = copy.deepcopy(self.net), [], []
            for ids in torch.arange(_SAMPLES).chunk(shards):
                x, *views = (v[ids] for v in self.views)
                inputs: dict[str, Any] = {
                    "teacher": self.teacher,
                    "ema": self.ema,
                    "views": views,
                    "classes": self.classes,
                    "keys": ids + step,
                    "ids": ids,
                }
                computed.append(
                    Shard(net, x, self.y[ids], progress=progress, step=step, epoch=step // 10, state=state, **inputs)
                )
                fresh = Shard(net, x, self.y[ids], progress=progress, state=MethodState(), **inputs)
                losses.append(
                    _call_without_draws(functools.partial(method, computed[-1]), functools.partial(method, fresh))
                )
            loss = torch.cat(losses)
            if not loss.requires_grad:
                raise _ConstantLossError
            grads = torch.autograd.grad(loss.mean(), list(net.parameters()), allow_unused=True, materialize_grads=True)
            found = {"loss": [loss.mean()], "gradients": grads, "running statistics": list(net.buffers())}
            for s in computed:
                for kind in ("added", "stored", "logged"):
                    for name, values in getattr(s._runtime, kind).items():
                        found[f"{kind} values of {name}"] = [*found.get(f"{kind} values of {name}", []), values]
                s.commit()
            state.end_epoch()
            results |= {
                f"{what} at step {step}": torch.cat([t.detach().double().flatten() for t in ts])
                for what, ts in found.items()
                if ts
            }
        return results


def _call_without_draws(call: Callable[[], Tensor], repeat: Callable[[], Tensor] | None = None) -> Tensor:
    """Rejects draws from a global generator, whose rare outcomes would escape the comparison.

    repeat replaces call in the search for their line.
    """
    before, result = read_generators(), call()
    if read_generators() != before:
        line = find_drawing_line(repeat or call)
        raise ValueError(
            f"{line}it draws from Python's or NumPy's random numbers, which tracing would fix: "
            "use s.uniform or s.normal"
        )
    return result


def _find_varying_line(method: Method, graph: MethodGraph, sizes: Sizes) -> str:
    """The first line whose operations have other arguments in a second trace, or an empty string."""
    try:
        again = trace(method, "", sizes, graph.kind)
    except ExportError:
        return ""
    return next(
        (
            own_line(a)
            for a, b in zip(graph.nodes, again.nodes, strict=False)
            if own_line(a) and str(a.args) != str(b.args)
        ),
        "",
    )


def _difference(want: Mapping[str, Tensor], got: Mapping[str, Tensor]) -> str:
    """The first result that differs, or an empty string."""
    for what, a in want.items():
        b = got.get(what)
        if b is None or not torch.equal(a.isfinite(), b.isfinite()):
            return what
        a, b = a[a.isfinite()], b[b.isfinite()]
        if (a - b).norm() > _TOLERANCE * a.norm() + 1e-12:
            return what
    return ""


def compare_trace(method: Method, graph: MethodGraph, described: Mapping[str, Any], sizes: Sizes) -> dict[str, Tensor]:
    """Checks the trace against the function, and returns the latter's results.

    A function may mix precisions in ways that work in only one of them.
    """
    name = described["name"]
    for dtype in (torch.float64, torch.float32):
        trial = _Trial(graph, sizes, dtype, batch_norm=True)
        try:
            with _quiet():
                want = trial.run(method, 1)
        except _ConstantLossError:
            place = own_line(graph.nodes[-1].args[0][0]) or f"{name}: "
            missing = (
                "the weights: compute it from s.net"
                if graph.kind == "training"
                else "the adversarial images: compute it from its second argument"
            )
            raise ExportError(
                f"{place}the loss does not depend on {missing}, without detach or torch.no_grad"
            ) from None
        except Exception as error:  # noqa: BLE001 - the user's code may raise anything
            problem = explain(error, name)
            continue
        try:
            what = _difference(want, trial.run(lambda s, *images: _Interpreter(described, s, *images)(s.x), 1))
        except (RuntimeError, ValueError, _ConstantLossError) as error:
            problem = ExportError(f"{name} cannot be computed from its trace: {_first_line(error)}")
            continue
        if not what:
            return want
        problem = ExportError(
            f"{_find_varying_line(method, graph, sizes)}the trace of {name} and the function differ in the {what}. "
            "A method is traced once: "
            "it must not use Python's or NumPy's random numbers, keep state in Python variables, "
            "or modify tensors in place that others share"
        )
    raise problem


def list_non_finite_warnings(name: str, results: Mapping[str, Tensor]) -> list[str]:
    found = [
        what
        for what, values in results.items()
        if what.startswith(("loss", "gradients")) and not values.isfinite().all()
    ]
    return [
        f"{name} has NaN or infinity in the {what} of a small test network: look for a logarithm, root or division at 0"
        for what in found[:1]
    ]


def list_shard_warnings(method: Method, name: str, graph: MethodGraph, sizes: Sizes) -> list[str]:
    """Warns of quantities that combine samples.

    The graph shows most of them, and splitting a shard in two reveals others.
    """
    lines = find_shard_wide_lines(graph.nodes, through_gradients=False)
    if not lines:
        trial = _Trial(graph, sizes, torch.float32, batch_norm=False)
        with _quiet():
            whole, split = (
                {what: t for what, t in trial.run(method, n).items() if what.startswith(_MAIN_RESULTS)} for n in (1, 2)
            )
        if _difference(whole, split):
            lines = find_shard_wide_lines(graph.nodes, through_gradients=True) or [""]
    flag = "--shards; --shards 1 computes it over the whole batch" if graph.kind == "training" else "--batch-size"
    text = f"{name} combines the samples of a shard, so its result depends on {flag}"
    return [line + text for line in lines[:1]]
