"""The operations of mp's engine in PyTorch, for running a training method eagerly.

Package attack/method implements the same in Go.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from .features import FeatureRecorder

_GAMMA = 0x9E3779B97F4A7C15
_NORM_EPS = 1e-20
_FINITE = 1e30  # larger values count as non-finite, so that sums cannot overflow


class MethodState:
    """The per-class tables and per-sample rows of a method that runs eagerly."""

    def __init__(self) -> None:
        self.tables: dict[str, dict[int, Tensor]] = {}
        """The rows of each table, by class."""
        self.rows: dict[str, dict[int, Tensor]] = {}
        """The stored rows, by name and sample ID."""
        self._added: dict[tuple[str, int], tuple[Tensor, int]] = {}  # sum and count, by table and class

    def end_epoch(self) -> None:
        """Replaces the tables' rows by the means of this epoch."""
        for (name, label), (total, count) in self._added.items():
            self.tables.setdefault(name, {})[label] = total / count
        self._added = {}


class Threat(NamedTuple):
    """The further inputs of an attack or its loss."""

    eps: float
    target_class: Tensor | None


class Runtime:
    """One shard's inputs. Each operation of the method file is the method of the same name."""

    def __init__(
        self,
        networks: Mapping[str, nn.Module | None],
        views: Sequence[Tensor],
        y: Tensor,
        *,
        targets: Tensor | None,
        classes: int | None,
        position: Mapping[str, float],
        keys: Tensor | None,
        state: MethodState | None,
        ids: Tensor | None,
    ) -> None:
        self._networks, self._views, self._x, self._y = networks, views, views[0], y
        self._targets, self._classes, self._position, self._state, self._ids = targets, classes, position, state, ids
        self._keys = (torch.randint(1 << 62, y.shape) if keys is None else keys).to(self._x.device)
        self._features = FeatureRecorder()
        self.threat = Threat(0.0, None)
        self.logged: dict[str, Tensor] = {}
        self.added: dict[str, Tensor] = {}
        self.stored: dict[str, Tensor] = {}

    @property
    def classes(self) -> int:
        if self._classes is None:
            with torch.no_grad():
                self._classes = int(self.net(self._x[:1], "eval", None).shape[1])
        return self._classes

    def images(self, view: int) -> Tensor:
        if view >= len(self._views):
            raise ValueError(f"the method needs {view + 1} views: pass all but the first to Shard as views=")
        return self._views[view]

    def labels(self) -> Tensor:
        return self._y

    def targets(self) -> Tensor:
        return F.one_hot(self._y, self.classes).to(self._x.dtype) if self._targets is None else self._targets

    def progress(self) -> Tensor:
        return self._x.new_full((), self._position["progress"])

    def step(self) -> Tensor:
        return self._x.new_full((), self._position["step"])

    def epoch(self) -> Tensor:
        return self._x.new_full((), self._position["epoch"])

    def eps(self) -> Tensor:
        return self._x.new_full((), self.threat.eps)

    def target_class(self) -> Tensor:
        if self.threat.target_class is None:
            raise ValueError("the function reads s.target_class: pass the classes to Shard as target_class=")
        return self.threat.target_class

    def features(self, logits: Tensor) -> Tensor:
        return self._features.find(logits)

    def net(self, x: Tensor, mode: str, at: Mapping[str, Tensor] | None) -> Tensor:
        net = self._network("net")
        moved = {name: p + at[name] for name, p in net.named_parameters() if at is not None and name in at}
        return self._features.record(lambda: _forward(net, x, mode, moved))

    def teacher(self, x: Tensor) -> Tensor:
        return self._frozen("teacher", x)

    def ema(self, x: Tensor) -> Tensor:
        return self._frozen("ema", x)

    def _frozen(self, name: str, x: Tensor) -> Tensor:
        net = self._network(name)
        return self._features.record(
            lambda: _forward(net, x, "eval", {name: p.detach() for name, p in net.named_parameters()})
        )

    def _network(self, name: str) -> nn.Module:
        net = self._networks[name]
        if net is None:
            raise ValueError(f"the method calls s.{name}: pass that network to Shard as {name}=")
        return net

    def leaf(self, x: Tensor) -> Tensor:
        return x.detach().requires_grad_()

    def grad(self, loss: Tensor, leaf: Tensor, differentiable: bool) -> Tensor:
        if not leaf.requires_grad or not leaf.is_leaf:
            raise ValueError("s.grad: its second argument must be the result of s.leaf")
        grad = _gradients(loss, [leaf], differentiable)[0]
        if grad is None:
            raise ValueError(
                "s.grad: the loss does not depend on the leaf: "
                "compute it from the result of s.leaf, without detach or torch.no_grad"
            )
        return grad

    def ascend(self, loss: Tensor, size: Tensor, per_layer: bool) -> dict[str, Tensor]:
        weights = {name: p for name, p in self._network("net").named_parameters() if p.requires_grad}
        found = _gradients(loss, list(weights.values()), differentiable=False)
        grads = {name: g for name, g in zip(weights, found, strict=True) if g is not None}
        if not grads:
            raise ValueError(
                "s.ascend: the loss does not depend on the weights: "
                "compute it from s.net, without detach or torch.no_grad"
            )
        with torch.no_grad():
            if per_layer:
                return {
                    name: g * (size * weights[name].norm() / (g.norm() + _NORM_EPS))
                    for name, g in grads.items()
                    if g.dim() > 1
                }
            scale = size / (torch.stack([g.norm() for g in grads.values()]).norm() + _NORM_EPS)
            return {name: g * scale for name, g in grads.items()}

    def uniform(self, like: Tensor, stream: int) -> Tensor:
        """In [-1, 1)."""
        return (2 * self._unit_interval(like, stream) - 1).to(self._x.dtype)

    def normal(self, like: Tensor, stream: int) -> Tensor:
        return torch.special.ndtri(self._unit_interval(like, stream)).to(self._x.dtype)

    def _unit_interval(self, like: Tensor, stream: int) -> Tensor:
        """The numbers in (0, 1) that the engine draws from the same keys."""
        samples = len(self._keys)
        if like.dim() == 0 or like.shape[0] % samples:
            raise ValueError(
                "random numbers belong to samples, so their first dimension must be a multiple of the shard's size, "
                f"not {list(like.shape)}"
            )
        keys = _splitmix(~self._keys, torch.tensor(stream))
        bits = _splitmix(keys[:, None], torch.arange(like.numel() // samples, device=keys.device))
        # rows as in torch.cat of copies of the shard
        bits = bits.unflatten(1, (like.shape[0] // samples, -1)).transpose(0, 1)
        return ((_shift(bits, 11).double() + 0.5) * 2.0**-53).reshape(like.shape)

    def table(self, initial: Tensor, name: str, shape: Sequence[int]) -> Tensor:
        known = self._state.tables.get(name, {}) if self._state else {}
        return self._overlay(initial.expand(self.classes, *shape), known, range(self.classes))

    def rows(self, initial: Tensor, name: str, shape: Sequence[int]) -> Tensor:
        return (
            self._overlay(initial, self._state.rows.get(name, {}), self._sample_ids())
            if self._state
            else initial.to(self._x.dtype)
        )

    def _overlay(self, initial: Tensor, known: Mapping[int, Tensor], ids: Sequence[int]) -> Tensor:
        return torch.stack([known.get(i, row).to(self._x) for i, row in zip(ids, initial, strict=True)])

    def _sample_ids(self) -> list[int]:
        if self._ids is None:
            raise ValueError(
                "the method has per-sample rows: pass the samples' numbers in the dataset to Shard as ids="
            )
        return list(self._ids.tolist())

    def mean_by_class(self, values: Tensor, name: str) -> None:
        self.added[name] = values.double()

    def store(self, values: Tensor, name: str) -> None:
        self.stored[name] = values.to(self._x.dtype, copy=True)

    def log(self, values: Tensor, name: str) -> None:
        self.logged[name] = values.double()

    def commit(self) -> None:
        state = self._state
        if state is None:
            raise ValueError("commit needs a state: pass a MethodState to Shard as state=")
        for name, values in self.added.items():
            for label, row in zip(self._y.tolist(), values, strict=True):
                if (row.abs() < _FINITE).all():
                    total, count = state._added.get((name, label), (0, 0))
                    state._added[name, label] = (total + row, count + 1)
        for name, values in self.stored.items():
            state.rows.setdefault(name, {}).update(
                {i: row.clone() for i, row in zip(self._sample_ids(), values, strict=True) if row.isfinite().all()}
            )
        self.added, self.stored = {}, {}


def _gradients(loss: Tensor, inputs: list[Tensor], differentiable: bool) -> Sequence[Tensor | None]:
    """The gradients of loss.sum(), or None for an input that it does not depend on.

    It also works under torch.no_grad.
    """
    if not loss.requires_grad or not inputs:
        return [None] * len(inputs)
    return torch.autograd.grad(
        loss, inputs, torch.ones_like(loss), retain_graph=True, create_graph=differentiable, allow_unused=True
    )


def _forward(net: nn.Module, x: Tensor, mode: str, replaced: dict[str, Tensor]) -> Tensor:
    if mode != "train":  # also in eval mode, whose backward pass would otherwise see the updates of later calls
        replaced |= {name: b.clone() for name, b in net.named_buffers()}
    modes = [(m, m.training) for m in net.modules()]
    try:
        return torch.func.functional_call(net.train(mode != "eval"), replaced, (x,)).to(x.dtype)
    finally:
        for module, training in modes:
            module.training = training


def _splitmix(key: Tensor, position: Tensor) -> Tensor:
    """SplitMix64's number at a position of a key's stream, in int64 arithmetic, which wraps around."""
    z = key + (position + 1) * _signed(_GAMMA)
    z = (z ^ _shift(z, 30)) * _signed(0xBF58476D1CE4E5B9)
    z = (z ^ _shift(z, 27)) * _signed(0x94D049BB133111EB)
    return z ^ _shift(z, 31)


def _shift(z: Tensor, bits: int) -> Tensor:
    """A logical right shift."""
    return (z >> bits) & ((1 << (64 - bits)) - 1)


def _signed(value: int) -> int:
    return value - (1 << 64)
