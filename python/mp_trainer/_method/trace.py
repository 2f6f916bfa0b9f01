"""Traces a training method into the values of a method file.

The tensor operations go through _export/graph.py, as those of a network do.
"""

from __future__ import annotations

import contextlib
import json
import operator
from collections.abc import Callable, Sequence
from typing import Any, Literal, NamedTuple

import torch
from torch import Tensor, nn
from torch.fx import Node

from .._export.graph import ExportError, Graph
from ..export import _quiet
from ..method import Shard, _describe
from .features import NOT_LOGITS
from .mistakes import MistakeDetector, current_line, explain, own_line

Method = Callable[..., Tensor]  # of a Shard and, for the loss of an attack, the adversarial images
Kind = Literal["training", "attack", "loss"]

PREFIX = "mp."  # of the engine's operations in a method file

_SAMPLES = 7  # of the traced shard; the graph takes any other number
_WRITERS = {"table": "mean_by_class", "rows": "store"}
_DIFFERENTIATING = ("leaf", "grad", "ascend", "features")
_NETWORKS = ("net", "teacher", "ema")
_EFFECTS = ("mean_by_class", "store", "log")
_ONLY_IN_TRAINING = ("images", "progress", "step", "epoch", "ema", "ascend", *_WRITERS, *_EFFECTS)
_ARITHMETIC: dict[Any, tuple[str, ...]] = {  # on the shard's size, as in 1 / N: the operation and its last arguments
    operator.add: ("add.Tensor",),
    operator.sub: ("sub.Tensor",),
    operator.mul: ("mul.Tensor",),
    operator.truediv: ("div.Tensor",),
    operator.floordiv: ("div.Tensor_mode", "floor"),
    operator.pow: ("pow.Tensor_Tensor",),
    operator.neg: ("neg",),
    torch.sym_float: ("detach",),
}

# The engine's operations are opaque to tracing. call is the JSON of an operation and its arguments, with {} for each of
# tensors[1:].
_library = torch.library.Library("mp_method", "DEF")
_library.define("call(str call, Tensor[] tensors, SymInt[] shape) -> Tensor")
torch.library.register_fake("mp_method::call", lambda _, tensors, shape: tensors[0].new_empty(shape), lib=_library)


class Sizes(NamedTuple):
    classes: int
    channels: int
    image_size: int
    features: int
    teacher_features: int
    norm: str


def trace(method: Method, name: str, sizes: Sizes, kind: Kind) -> MethodGraph:
    """Returns the graph of a method, or raises ExportError."""
    detector = MistakeDetector()
    shards: list[_TracedShard] = []

    class Traced(nn.Module):
        def forward(self, x: Tensor, y: Tensor) -> tuple[Tensor, ...]:
            torch._check(x.shape[0] == y.shape[0])  # gives both one symbol
            s = _TracedShard(x, y, sizes, kind)
            shards.append(s)
            arguments = [s._run("adversarial", shape=lambda: x.shape)] if kind == "loss" else []
            return s.results(detector.run(lambda shard: method(shard, *arguments), s), detector.last_line)

    inputs = (
        torch.zeros(_SAMPLES, sizes.channels, sizes.image_size, sizes.image_size),
        torch.zeros(_SAMPLES, dtype=torch.int64),
    )
    samples = {0: torch.export.Dim("n", min=2, max=1 << 16)}
    try:
        with _quiet():
            program = torch.export.export(Traced(), inputs, dynamic_shapes=(samples, samples), strict=False)
    except Exception as error:
        raise explain(error, name) from error
    return MethodGraph(program, shards[-1])


class _TracedShard(Shard):
    def __init__(self, x: Tensor, y: Tensor, sizes: Sizes, kind: Kind) -> None:
        self._begin(x, y, None if kind == "training" else sizes.norm)
        self._sizes, self.kind = sizes, kind
        # the fields of Sizes that the function can have read
        self.visible_sizes = {"classes", "channels", "image_size"}
        # of networks: the logits, the operation, and whether it has gradients
        self._calls: list[tuple[Tensor, str, bool]] = []
        self._effects: list[Tensor] = []  # calls that count although the loss does not use them
        # the first read of each table and name of rows, and its line
        self._reads: dict[tuple[str, str], tuple[Tensor, str]] = {}

    @property
    def classes(self) -> int:
        return self._sizes.classes

    @property
    def norm(self) -> str:
        self.visible_sizes.add("norm")
        return super().norm

    def features(self, logits: Tensor) -> Tensor:
        op, has_gradients = next((call[1:] for call in self._calls if call[0] is logits), ("", False))
        if not op:
            raise ValueError(NOT_LOGITS)
        size = "teacher_features" if op == "teacher" else "features"
        self.visible_sizes.add(size)
        features = self._run("features", logits, shape=lambda: (logits.shape[0], getattr(self._sizes, size)))
        return features if has_gradients and torch.is_grad_enabled() else features.detach()

    def _run(self, op: str, *args: Any, shape: Callable[[], Sequence[int]] = tuple) -> Any:
        if op in _ONLY_IN_TRAINING and self.kind != "training":
            raise ValueError(f"s.{'views' if op == 'images' else op} exists only in training, not in `mp attack`")
        if op in ("uniform", "normal", *_NETWORKS) and not isinstance(args[0].shape[0], torch.SymInt):
            raise ValueError(
                f"s.{op}: the first dimension of {_describe(args[0])} must be the shard's size or a multiple of it"
            )
        call = json.dumps([op, *({} if isinstance(a, Tensor) else a for a in args)])
        like = self.y if op == "target_class" else self.x  # has the result's dtype
        # a no_grad block would detach their arguments
        with torch.enable_grad() if op in _DIFFERENTIATING else contextlib.nullcontext():
            result = torch.ops.mp_method.call(call, [like, *(a for a in args if isinstance(a, Tensor))], list(shape()))
        if op in _EFFECTS or op == "net" and args[1] == "train":
            self._effects.append(result)
        if op in _NETWORKS:
            self._calls.append((result, op, torch.is_grad_enabled()))
        if op in _WRITERS:
            self._reads.setdefault((op, args[1]), (result, current_line()))
        return result

    def results(self, loss: Any, last_line: str) -> tuple[Tensor, ...]:
        """The loss, the logits of the training accuracy, and the effects. An attack or its loss has only its result."""
        if self.kind == "attack":
            return (self._check_images(loss, last_line),)
        samples = str(self.x.shape[0])
        if (
            not isinstance(loss, Tensor)
            or [str(size) for size in loss.shape] != [samples]
            or not loss.is_floating_point()
        ):
            got = _describe(loss) if isinstance(loss, Tensor) else type(loss).__name__
            advice = 'use ce and kl, or reduction="none", without a mean'
            if self.kind == "loss" and isinstance(loss, Tensor) and loss.dim() == 4:
                advice = "pass a function that returns images as --attack"
            raise ValueError(f"{last_line}it returns {got}, but must return one loss per sample, float [N]: {advice}")
        if self.kind == "loss":
            return (loss,)
        if self._last_logits is None:
            raise ValueError(f"{last_line}it never calls s.net")
        logits = self._last_logits if self._accuracy_logits is None else self._accuracy_logits
        if str(logits.shape[0]) != samples:
            raise ValueError(
                f"{last_line}the last call of s.net returns {_describe(logits)}: "
                "pass the logits [N K] of the training accuracy to s.log_accuracy"
            )
        return (loss, logits, *self._effects, *self.list_declarations())

    def _check_images(self, images: Any, last_line: str) -> Tensor:
        if isinstance(images, Tensor) and images.is_floating_point() and str(images.shape) == str(self.x.shape):
            return images
        got = _describe(images) if isinstance(images, Tensor) else type(images).__name__
        raise ValueError(
            f"{last_line}it returns {got}, but an attack returns images, {_describe(self.x)}; pass a loss as --loss"
        )

    def list_declarations(self) -> list[Tensor]:
        """The first read of each written state, which the engine needs even if the loss does not."""
        return [read for (reader, name), (read, _) in self._reads.items() if (_WRITERS[reader], name) in self._written]

    def check_reads(self, used: set[tuple[str, str]]) -> None:
        """Rejects state that is used but never written. used has the reading operations and names."""
        for (reader, name), (_, line) in self._reads.items():
            if (reader, name) in used and (_WRITERS[reader], name) not in self._written:
                raise ExportError(f"{line}{name!r} is never written: call s.{_WRITERS[reader]}, or use a constant")


class MethodGraph(Graph):
    """The values of a traced method.

    The last one, mp.result, lists the loss, the logits of the training accuracy and the effects.

    That of an attack or its loss is mp.output.
    """

    def __init__(self, program: torch.export.ExportedProgram, shard: _TracedShard) -> None:
        self.kind, self.visible_sizes = shard.kind, shard.visible_sizes
        self._declarations = len(shard.list_declarations())  # the last outputs
        self._features: dict[Node, str] = {}  # by network call
        self._inputs: dict[str, Any] = dict(
            zip(program.graph_signature.user_inputs, (["images", 0], ["labels"]), strict=True)
        )
        self._labels = program.graph_signature.user_inputs[1]
        # Python numbers that depend on the shard's size, and that mp computes as scalar tensors
        self._numbers: dict[Node, torch.dtype] = {}
        super().__init__(program, nn.Module())
        self.nodes: list[Node] = list(program.graph.nodes)
        shard.check_reads(
            {(op.removeprefix(PREFIX), args[1]) for op, *args in self.values if op.removeprefix(PREFIX) in _WRITERS}
        )

    def _placeholder(self, node: Node, signature: Any, constants: dict[str, Any]) -> None:
        if node.name in self._inputs:
            op, *args = self._inputs[node.name]
            self._where[node] = self._put(PREFIX + op, *args)
        else:
            super()._placeholder(node, signature, constants)

    def _call(self, node: Node) -> None:
        call = engine_call(node)
        if call[:1] == ["features"]:
            self._where[node] = self._put_features(node.args[1][1])
        elif call:
            tensors = iter(node.args[1][1:])
            self._where[node] = self._put(
                PREFIX + call[0], *(self._given(next(tensors), node) if a == {} else a for a in call[1:])
            )
        elif node.target is torch.ops.aten.index.Tensor and [getattr(a, "name", None) for a in node.args[1]] == [
            self._labels
        ]:
            # The general rewrite wraps negative indices, which would fix the number of classes.
            self._where[node] = self._put(
                "index_select", self._given(node.args[0], node), 0, self._given(node.args[1][0], node)
            )
        else:
            super()._call(node)

    def _put_features(self, logits: Node) -> str:
        while not engine_call(logits):  # the end of a no_grad block, or a change in place
            logits = logits.args[0]
        if logits not in self._features:
            self._features[logits] = self._put(PREFIX + "features", self._made[logits])
        return self._features[logits]

    def _python(self, node: Node) -> None:
        value = node.meta.get("val")
        if node.target in _ARITHMETIC and (
            isinstance(value, torch.SymFloat) or isinstance(value, torch.SymInt) and not _is_multiple(value)
        ):
            dtype = torch.float32 if isinstance(value, torch.SymFloat) else torch.int64
            op, *rest = _ARITHMETIC[node.target]
            self._where[node] = self._put(op, *(self._tensor(a, dtype, node) for a in node.args), *rest)
            self._numbers[node] = dtype
        else:
            super()._python(node)

    def _tensor(self, a: Any, dtype: torch.dtype, node: Node) -> str:
        is_number = isinstance(a, Node) and a in self._numbers
        return (
            self._cast(self._where[a], self._numbers[a], dtype, node) if is_number else super()._tensor(a, dtype, node)
        )

    def _given(self, a: Any, node: Node, kind: str = "") -> Any:
        if isinstance(a, Node) and a in self._numbers and "Tensor" not in kind:
            raise self._refuse(
                node,
                "a number computed from the shard's size can only be combined with tensors by +, "
                "-, * and /, and is not a valid size",
            )
        return super()._given(a, node, kind)

    def _output(self, node: Node) -> None:
        results = [self._given(a, node) for a in node.args[0]]
        if self.kind != "training":
            self.result = self._put(PREFIX + "output", results[0])
            return
        loss, logits, *effects = results[: len(results) - self._declarations]
        needed = self._reached([loss, logits, *effects])
        self.result = self._put(
            PREFIX + "result", loss, logits, effects + [read for read in results if read not in needed]
        )

    def _refuse(self, node: Node, why: str) -> ExportError:
        return ExportError(own_line(node) + why)


def _is_multiple(size: torch.SymInt) -> bool:
    """Reports whether a size is a constant or a multiple of the shard's."""
    factor, rest = size.node.expr.as_coeff_Mul()
    return bool(factor.is_Integer and (rest.is_Symbol or rest == 1))


def engine_call(node: Node) -> list[Any]:
    """The operation and arguments of a call of the engine, or an empty list."""
    return list(json.loads(node.args[0])) if node.target is torch.ops.mp_method.call.default else []
