"""The interface of training methods. A method is a function that maps a Shard to one loss per sample:

    from mp_trainer import ce, kl, pgd

    def trades(s, beta=6.0):
        clean = s.net(s.x, "eval").detach()
        adv = pgd(s, lambda a: kl(s.net(a, "eval"), clean), start="normal")
        logits = s.net(s.x)
        return ce(logits, s.y) + beta * kl(s.net(adv), logits)

    mp train DATA --training-method my_methods.py:trades --hyperparameters beta=3

docs/own-functions.md is the guide, also to attacks and their losses, which have the same interface.
In shapes, N is the number of samples, K of classes, D of features and C of channels, and S is the image size.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from ._method.runtime import MethodState, Runtime, Threat

__all__ = ["MethodState", "Perturbation", "Shard", "ce", "kl", "pgd"]

MAX_VIEWS = 8
_DEFAULT_EPS = 8 / 255


@dataclass(frozen=True)
class Perturbation:
    """A change of the weights: the result of Shard.ascend, for the argument `at` of Shard.net."""

    _value: Any


class Shard:
    """One shard of a batch, with the networks and the state that a method can use.

    mp passes a Shard to the method when it traces it. Construct one to run a method eagerly in PyTorch:

        s = Shard(net, x, y)
        trades(s).mean().backward()

    net, teacher and ema map pixels in [0, 1] to logits, so they must include their normalization. views are the second
    and later views of x. keys, int64 [N], seed the samples' random numbers and default to new random ones. A method
    with tables or rows needs one state for all steps, ids [N] that identify the samples, and a call of commit after
    each step. classes defaults to the number of net's outputs, and targets to the one-hot labels.

    With eps, it is the shard of an attack or of its loss, which can also have a norm and a target_class.
    """

    x: Tensor
    """The augmented images [N C S S], with pixels in [0, 1]."""
    y: Tensor
    """The labels, int64 [N]."""

    def __init__(
        self,
        net: nn.Module,
        x: Tensor,
        y: Tensor,
        *,
        teacher: nn.Module | None = None,
        ema: nn.Module | None = None,
        views: Sequence[Tensor] = (),
        targets: Tensor | None = None,
        classes: int | None = None,
        progress: float = 0.0,
        step: int = 0,
        epoch: int = 0,
        keys: Tensor | None = None,
        state: MethodState | None = None,
        ids: Tensor | None = None,
        eps: float | None = None,
        norm: str = "linf",
        target_class: Tensor | None = None,
    ) -> None:
        networks = {"net": net, "teacher": teacher, "ema": ema}
        position = {"progress": progress, "step": step, "epoch": epoch}
        self._runtime = Runtime(
            networks,
            [x, *views],
            y,
            targets=targets,
            classes=classes,
            position=position,
            keys=keys,
            state=state,
            ids=ids,
        )
        self._runtime.threat = Threat(eps or 0.0, target_class)
        self._begin(x, y, None if eps is None else norm)

    def _begin(self, x: Tensor, y: Tensor, norm: str | None) -> None:
        self.x, self.y = x, y
        self._norm = norm  # None in training
        self._draws = 0
        self._shapes: dict[tuple[str, str], list[int]] = {}  # of a row, by the reading operation and the name
        self._written: set[tuple[str, str]] = set()
        self._last_logits: Tensor | None = None
        self._accuracy_logits: Tensor | None = None

    def _run(self, op: str, *args: Any, shape: Callable[[], Sequence[int]] = tuple) -> Any:
        """Runs an operation of the engine. Only tracing needs the shape of its result."""
        return getattr(self._runtime, op)(*args)

    # Inputs

    @property
    def classes(self) -> int:
        """K, the number of classes."""
        return self._runtime.classes

    @property
    def targets(self) -> Tensor:
        """The labels as probabilities [N K], with --mixup, --cutmix, --label-smoothing and --class-weights applied."""
        return self._run("targets", shape=lambda: (self.x.shape[0], self.classes))

    @property
    def progress(self) -> Tensor:
        """The fraction of the run's steps that are complete: a float scalar in [0, 1)."""
        return self._run("progress")

    @property
    def step(self) -> Tensor:
        """The number of complete steps, as a float scalar."""
        return self._run("step")

    @property
    def epoch(self) -> Tensor:
        """The number of complete epochs, as a float scalar."""
        return self._run("epoch")

    def views(self, count: int) -> tuple[Tensor, ...]:
        """Returns count independently augmented views [N C S S] of the images. The first is x."""
        if not 1 <= count <= MAX_VIEWS:
            raise ValueError(f"s.views({count}): a method can have 1 to {MAX_VIEWS} views")
        return (self.x, *(self._run("images", i, shape=lambda: self.x.shape) for i in range(1, count)))

    # The threat model, in attacks and their losses

    @property
    def eps(self) -> Tensor:
        """The value of --eps, as a float scalar."""
        self._require_attack("eps")
        return self._run("eps")

    @property
    def norm(self) -> str:
        """The value of --norm: "linf", "l2" or "l1"."""
        self._require_attack("norm")
        return str(self._norm)

    @property
    def target_class(self) -> Tensor:
        """The classes of --targeted, int64 [N]."""
        self._require_attack("target_class")
        return self._run("target_class", shape=lambda: self.y.shape)

    def _require_attack(self, member: str) -> None:
        if self._norm is None:
            raise ValueError(
                f"s.{member} exists only in `mp attack` and in a Shard with eps=: "
                "give a training method a hyperparameter instead"
            )

    # Networks

    def net(
        self, x: Tensor, mode: Literal["train", "batch", "eval"] | None = None, at: Perturbation | None = None
    ) -> Tensor:
        """Returns the logits [M K] of the network in training for pixels x [M C H W], where M is a multiple of N.

        Batch norm uses the running statistics in mode "eval", and those of x in "batch" and "train". Only "train"
        updates the running statistics. Dropout is active except in "eval", with new masks in each call. With `at`, the
        weights are perturbed. The default is "train" in a training method. An attack has only "eval".
        """
        mode = mode or ("eval" if self._norm else "train")
        if self._norm and mode != "eval":
            raise ValueError(f's.net: an attack has only the mode "eval", not {mode!r}')
        if mode not in ("train", "batch", "eval"):
            raise ValueError(f's.net: mode {mode!r} must be "train", "batch" or "eval"')
        if at is not None and not isinstance(at, Perturbation):
            raise ValueError("s.net: `at` must be the result of s.ascend")
        self._last_logits = self._network("net", x, mode, None if at is None else at._value)
        return self._last_logits

    def teacher(self, x: Tensor) -> Tensor:
        """Returns the logits of the frozen --teacher in evaluation mode. They are differentiable in x."""
        return self._network("teacher", x)

    def ema(self, x: Tensor) -> Tensor:
        """Returns the logits of the --ema of the network in evaluation mode. They are differentiable in x only."""
        return self._network("ema", x)

    def features(self, logits: Tensor) -> Tensor:
        """Returns the head's input [M D] in the call of net, teacher or ema that returned these logits.

        It needs no further pass.
        """
        return self._run("features", logits)

    def _network(self, op: str, x: Tensor, *args: Any) -> Tensor:
        if x.dim() != 4 or x.shape[1] != self.x.shape[1] or not x.is_floating_point():
            raise ValueError(f"s.{op} takes float images [N {self.x.shape[1]} H W], not {_describe(x)}")
        return self._run(op, x, *args, shape=lambda: (x.shape[0], self.classes))

    # Gradients

    def leaf(self, x: Tensor) -> Tensor:
        """Returns x detached, as a tensor that grad can differentiate with respect to."""
        if not x.is_floating_point():
            raise ValueError(f"s.leaf takes a float tensor, not {_describe(x)}")
        return self._run("leaf", x, shape=lambda: x.shape)

    def grad(self, loss: Tensor, leaf: Tensor, differentiable: bool = False) -> Tensor:
        """Returns the gradient of loss.sum() with respect to a result of leaf. It computes no gradients of weights.

        The result is a constant, unless differentiable is set (double backward). The network calls that it
        differentiates then use slower layers.
        """
        if not isinstance(loss, Tensor) or not isinstance(leaf, Tensor):
            raise TypeError("s.grad takes one loss and one leaf, not lists, and returns one tensor")
        return self._run("grad", loss, leaf, bool(differentiable), shape=lambda: leaf.shape)

    def ascend(self, loss: Tensor, size: float | Tensor, per_layer: bool = False) -> Perturbation:
        """Returns a step of the weights along the gradient of loss.sum(), for net(x, at=...).

        It is a constant in the backward pass.

        Its l2 norm is size, as in SAM. With per_layer, each weight of two or more dimensions moves by size times its
        own norm, as in AWP.
        """
        size = self._tensor(size)
        if size.dim() != 0:
            raise ValueError(f"s.ascend: size must be a number or a scalar, not {_describe(size)}")
        return Perturbation(self._run("ascend", loss, size, bool(per_layer)))

    # Random numbers depend only on the seed, the epoch, the sample and the number of earlier draws in the method.

    def uniform(self, like: Tensor, low: float | Tensor = 0.0, high: float | Tensor = 1.0) -> Tensor:
        """Returns uniform random numbers between low and high, in the shape of like, whose first dimension is a
        multiple of N.
        """
        noise, middle = self._draw("uniform", like) * ((high - low) / 2), (high + low) / 2
        return noise + middle if isinstance(middle, Tensor) or middle else noise

    def normal(self, like: Tensor) -> Tensor:
        """Returns standard normal random numbers in the shape of like, whose first dimension is a multiple of N."""
        return self._draw("normal", like)

    def _draw(self, op: str, like: Tensor) -> Tensor:
        if not isinstance(like, Tensor) or like.dim() == 0:
            raise ValueError(
                f"s.{op}: random numbers belong to samples: pass a tensor with one row per sample, such as s.y"
            )
        self._draws += 1
        return self._run(op, like, self._draws - 1, shape=lambda: like.shape)

    # State. Every shard reads the state from before the step.

    def table(self, name: str, initial: float | Tensor = 0.0, shape: Sequence[int] = ()) -> Tensor:
        """Returns a table [K *shape] whose row c is the mean of what mean_by_class got for class c, in the last epoch
        that had any.

        Until then the row has the value initial, which is broadcast to the table.
        """
        initial = self._tensor(initial)
        if torch.broadcast_shapes(initial.shape, (self.classes, *shape)) != (self.classes, *shape):
            raise ValueError(
                f"s.table: initial is {_describe(initial)}, but the table is {[self.classes, *shape]}: "
                "pass the shape of a row as shape="
            )
        return self._run(
            "table", initial.detach(), name, self._declare("table", name, shape), shape=lambda: (self.classes, *shape)
        )

    def mean_by_class(self, name: str, values: Tensor) -> None:
        """Adds values [N *shape] to the means that become the table after this epoch.

        It omits samples with a non-finite value.
        """
        self._write("mean_by_class", "table", name, values)

    def rows(self, name: str, initial: float | Tensor) -> Tensor:
        """Returns each sample's row [N ...] from its last store, or its row of initial if there was none.

        A scalar initial stands for [N].
        """
        initial = self._expand_scalar(initial)
        self._check_per_sample("rows", initial)
        return self._run(
            "rows", initial.detach(), name, self._declare("rows", name, initial.shape[1:]), shape=lambda: initial.shape
        )

    def store(self, name: str, values: Tensor) -> None:
        """Replaces the samples' rows after this step. A row with a non-finite value is not stored."""
        self._write("store", "rows", name, values)

    def _declare(self, reader: str, name: str, shape: Sequence[int]) -> list[int]:
        _check_name(reader, name)
        row = [int(size) for size in shape]
        if self._shapes.setdefault((reader, name), row) != row:
            raise ValueError(f"s.{reader}: {name!r} is read with rows of shapes {self._shapes[reader, name]} and {row}")
        return row

    def _write(self, op: str, reader: str, name: str, values: Tensor) -> None:
        self._check_per_sample(op, values)
        if (reader, name) not in self._shapes:  # Only a read declares the state to the engine.
            if reader == "table":
                self.table(name, shape=values.shape[1:])
            else:
                self.rows(name, values)
        if list(values.shape[1:]) != self._shapes[reader, name]:
            raise ValueError(
                f"s.{op}: {name!r} has rows of shape {self._shapes[reader, name]}, "
                f"but the values are {_describe(values)}"
            )
        self._write_once(op, name, values)

    def _write_once(self, op: str, name: str, values: Tensor) -> None:
        if (op, name) in self._written:
            raise ValueError(f"s.{op} is called twice for {name!r}: combine the values, or use another name")
        self._written.add((op, name))
        self._run(op, values.detach(), name)

    def _check_per_sample(self, op: str, values: Tensor) -> None:
        # as text, since comparing traced sizes constrains them
        if values.dim() == 0 or str(values.shape[0]) != str(self.x.shape[0]):
            raise ValueError(f"s.{op} takes one row per sample, not {_describe(values)}")

    def _tensor(self, value: float | Tensor) -> Tensor:
        # unlike a constant, in the engine's precision
        return value if isinstance(value, Tensor) else (self.eps if self._norm else self.progress) * 0 + value

    def _expand_scalar(self, value: float | Tensor) -> Tensor:
        values = self._tensor(value)
        return values.expand(self.x.shape[0]) if values.dim() == 0 else values

    # Metrics

    def log(self, name: str, values: float | Tensor) -> None:
        """Reports the mean of values, [N] or a scalar, in the metrics. It omits non-finite values."""
        _check_name("log", name)
        values = self._expand_scalar(values)
        self._check_per_sample("log", values)
        if values.dim() != 1:
            raise ValueError(f"s.log takes one number per sample, not {_describe(values)}")
        self._write_once("log", name, values)

    def log_accuracy(self, logits: Tensor) -> None:
        """Selects the logits [N K] of the training accuracy. The default is the result of the last call of net."""
        self._check_per_sample("log_accuracy", logits)
        if list(logits.shape[1:]) != [self.classes]:
            raise ValueError(f"s.log_accuracy takes logits [N {self.classes}], not {_describe(logits)}")
        self._accuracy_logits = logits

    # Only for eager runs

    @property
    def logged(self) -> dict[str, float]:
        """The means of the values that the method has logged."""
        return {name: float(values[values.isfinite()].mean()) for name, values in self._runtime.logged.items()}

    def commit(self) -> None:
        """Applies the method's calls of mean_by_class and store to the state.

        Call it once, after all shards of the step have run.
        """
        self._runtime.commit()


def _check_name(op: str, name: str) -> None:
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_]{0,31}", name) or name in ("inf", "nan"):
        raise ValueError(
            f"s.{op}: invalid name {name!r}: use up to 32 letters, digits and underscores, starting with a letter"
        )


def _describe(t: Tensor) -> str:
    sizes = " ".join(re.sub(r"s\d+", "N", str(size)) for size in t.shape)
    return f"{str(t.dtype).removeprefix('torch.')} [{sizes}]"


def ce(logits: Tensor, target: Tensor) -> Tensor:
    """Returns each sample's cross-entropy [N] of logits [N K], for labels [N] or probabilities [N K]."""
    are_labels = target.dim() == 1 and not target.is_floating_point()
    if logits.dim() != 2 or not (are_labels or _has_same_classes(logits, target)):
        raise ValueError(
            "ce takes logits [N K], and integer labels [N] or probabilities [N K], "
            f"not {_describe(logits)} and {_describe(target)}"
        )
    log_p = F.log_softmax(logits, 1)
    return -(target * log_p).sum(1) if target.dim() == 2 else -log_p.gather(1, target.unsqueeze(1)).squeeze(1)


def kl(logits: Tensor, target: Tensor) -> Tensor:
    """Returns each sample's KL(softmax(target) || softmax(logits)) [N].

    Both arguments are logits [N K], and both get gradients.
    """
    if not _has_same_classes(logits, target):
        raise ValueError(
            f"kl takes two tensors of logits [N K], not {_describe(logits)} and {_describe(target)}: for labels, use ce"
        )
    log_q = F.log_softmax(target, 1)
    return (log_q.exp() * (log_q - F.log_softmax(logits, 1))).sum(1)


def _has_same_classes(a: Tensor, b: Tensor) -> bool:
    return a.dim() == b.dim() == 2 and str(a.shape[1]) == str(b.shape[1])


def pgd(
    s: Shard,
    loss: Callable[[Tensor], Tensor],
    eps: float | Tensor | None = None,
    *,
    steps: int = 10,
    step_size: float | Tensor | None = None,
    norm: str | None = None,
    start: Literal["uniform", "normal", "clean"] = "uniform",
    x: Tensor | None = None,
) -> Tensor:
    """Maximizes loss(images) by projected gradient ascent within eps of x (default: s.x) and within [0, 1].

    Returns the last iterate, detached.

    eps and step_size are numbers, scalars or one value per sample. step_size defaults to 2.5 eps / steps. The start
    "uniform" is a random point of the ball (for l2, at a uniform distance), "normal" adds noise of deviation 0.001 as
    TRADES does, and "clean" is x. eps and norm default to 8/255 and "linf" in a training method, and to s.eps and
    s.norm in an attack.
    """
    if eps is None:
        eps = s.eps if s._norm else _DEFAULT_EPS
    norm = norm or (s.norm if s._norm else "linf")
    if norm not in ("linf", "l2") or start not in ("uniform", "normal", "clean") or steps < 0:
        raise ValueError(
            f"pgd: norm {norm!r}, start {start!r}, {steps} steps: "
            'use "linf" or "l2", "uniform", "normal" or "clean", and 0 or more'
        )
    for name, value in (("eps", eps), ("step_size", step_size)):
        if norm == "linf" and isinstance(value, (int, float)) and value > 1:
            raise ValueError(f"pgd: {name} is {value:g}, but pixels are in [0, 1]: did you mean {value:g}/255?")
    if isinstance(eps, (int, float)) and eps < 0:
        raise ValueError(f"pgd: eps is {eps:g}, but must be 0 or more")
    clean = (s.x if x is None else x).detach()
    radius = _per_image(eps)
    size = 2.5 * radius / max(steps, 1) if step_size is None else _per_image(step_size)
    lower, upper = ((clean - radius).clamp(0, 1), (clean + radius).clamp(0, 1)) if norm == "linf" else (clean, clean)

    def project(a: Tensor) -> Tensor:
        if norm == "linf":
            return torch.minimum(torch.maximum(a, lower), upper)
        delta = a - clean
        return (clean + delta * (radius / _length(delta)).clamp_max(1)).clamp(0, 1)

    a = clean
    if start == "normal":
        a = project(clean + 0.001 * s.normal(clean))
    elif start == "uniform" and norm == "linf":
        a = project(clean + s.uniform(clean, -1, 1) * radius)
    elif start == "uniform":
        direction = s.normal(clean)
        length = _length(direction)
        a = project(clean + direction / length * s.uniform(length) * radius)
    for _ in range(steps):
        with torch.enable_grad():  # the caller may have disabled it
            a = s.leaf(a)
            grad = s.grad(loss(a), a)
        a = project(a + size * (grad.sign() if norm == "linf" else _unit(grad)))
    return a.detach()


def _per_image(value: float | Tensor) -> Any:
    return value[:, None, None, None] if isinstance(value, Tensor) and value.dim() == 1 else value


def _length(v: Tensor) -> Tensor:
    return torch.linalg.vector_norm(v, dim=(1, 2, 3), keepdim=True).clamp_min(1e-12)


def _unit(v: Tensor) -> Tensor:
    v = v / v.abs().amax((1, 2, 3), keepdim=True).clamp_min(1e-30)  # the squares of a small gradient would underflow
    return v / _length(v)
