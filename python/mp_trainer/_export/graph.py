"""Turns what torch.export found into the values of mp's format: pure calls of known operations, one a line.

The graph of torch.export changes tensors in place, computes tables that never change at each call, and draws random
numbers wherever the network does. Here every value is computed once and never changes; what depends on neither images
nor weights is a constant; and dropout, drop path and noise are operations of their own, which mp draws from each
sample's random key.
"""

import base64
import operator
import zlib
from collections.abc import Hashable, Iterable
from typing import Any

import torch
from torch import nn
from torch.fx import Node, map_arg

from .._display import ExplainedError
from .blocks import inline_blocks, is_in_place, shares_memory
from .decompose import decompose
from .random import Draws
from .rewrites import REWRITES, Call, UnsupportedCall

FORMAT = 4  # the version of the format
METADATA = "mp.network"  # where a .safetensors file has it
MOST_CONSTANTS = 64 << 20  # bytes

# The operations that mp knows, by ATen's names without "default": package model has the same list, with their
# arguments.
OPERATIONS = frozenset(
    """
    add.Scalar add.Tensor sub.Scalar sub.Tensor rsub.Scalar mul.Scalar mul.Tensor div.Scalar
    div.Tensor neg abs exp log log1p sqrt rsqrt square
    reciprocal pow.Tensor_Scalar clamp clamp_min clamp_max maximum minimum sin cos erf sign
    where.self masked_fill.Scalar
    relu relu6 hardtanh leaky_relu elu selu celu prelu gelu silu mish hardswish hardsigmoid sigmoid
    log_sigmoid tanh softplus glu
    softmax.int log_softmax.int threshold
    linear matmul bmm mm addmm einsum scaled_dot_product_attention embedding index_select
    conv1d conv2d conv2d.padding conv_transpose2d.input
    batch_norm layer_norm group_norm instance_norm rms_norm linalg_vector_norm norm.ScalarOpt_dim
    max_pool2d max_pool2d_with_indices max.dim avg_pool2d adaptive_avg_pool2d adaptive_max_pool2d
    adaptive_avg_pool1d avg_pool1d max_pool1d
    mean mean.dim sum sum.dim_IntList amax amin var.correction std.correction var_mean.correction
    upsample_bilinear2d upsample_nearest2d upsample_bicubic2d pixel_shuffle pixel_unshuffle channel_shuffle im2col
    reshape flatten.using_ints unflatten.int permute transpose.int t squeeze squeeze.dim
    squeeze.dims unsqueeze expand expand_as repeat
    slice.Tensor select.int narrow cat stack roll flip pad constant_pad_nd slice_scatter select_scatter
    split.Tensor split_with_sizes chunk unbind.int
    detach dropout feature_dropout drop_path
    eq.Scalar ne.Scalar lt.Scalar le.Scalar gt.Scalar ge.Scalar eq.Tensor ne.Tensor lt.Tensor
    le.Tensor gt.Tensor ge.Tensor isnan isinf isfinite
    logical_not logical_and logical_or logical_xor bitwise_not bitwise_and.Tensor bitwise_or.Tensor
    bitwise_xor.Tensor any all any.dim all.dim
    round round.decimals floor ceil trunc remainder.Scalar remainder.Tensor fmod.Tensor div.Tensor_mode
    clamp.Tensor clamp_min.Tensor clamp_max.Tensor pow.Tensor_Tensor lerp.Scalar lerp.Tensor
    xlogy.Tensor expm1 atan atanh erfinv nan_to_num
    max min min.dim argmax argmin topk sort.stable logsumexp gather scatter.value linalg_svdvals
    cast scalar arange with_gradient random pad_same
    """.split()  # noqa: SIM905
)

# How many arguments mp takes, for operations whose schema has more.
_MOST_ARGUMENTS = {"scaled_dot_product_attention": 7, "gather": 3, "linalg_svdvals": 1}

# Operations whose result has no gradient.
_NO_GRADIENT = {
    "detach",
    "eq",
    "ne",
    "lt",
    "le",
    "gt",
    "ge",
    "isnan",
    "isinf",
    "isfinite",
    "any",
    "all",
    "argmax",
    "argmin",
}
_NO_GRADIENT |= {"logical_not", "logical_and", "logical_or", "logical_xor", "random"}

# The dtypes of cast and scalar. "float" is the precision in which the network runs.
_DTYPES = {torch.float32: "float", torch.float64: "float"} | {
    getattr(torch, name): name for name in ("float16", "bfloat16", "bool", "uint8", "int8", "int16", "int32", "int64")
}

# Operations that return what they are given, except for its dtype, or that another one does as well.
_SAME = {"alias", "clone", "contiguous", "lift_fresh_copy", "lift_fresh", "_to_copy", "to", "type_as"}
_OTHER = {
    "view": "reshape", "_unsafe_view": "reshape", "view_as": "reshape_as", "reshape_as": "reshape_as",
    "swapaxes": "transpose.int", "swapdims": "transpose.int", "movedim.int": "movedim.int", "concat": "cat",
    "concatenate": "cat", "multiply.Tensor": "mul.Tensor", "multiply.Scalar": "mul.Scalar",
    "subtract.Tensor": "sub.Tensor", "divide.Tensor": "div.Tensor", "true_divide.Tensor": "div.Tensor",
    "arctan": "atan", "clip": "clamp", "clip.Tensor": "clamp.Tensor", "max.other": "maximum", "min.other": "minimum",
    "arctanh": "atanh", "sgn": "sign", "special_erfinv": "erfinv", "negative": "neg", "absolute": "abs", "fix": "trunc",
    **{f"{long}.{overload}": f"{short}.{overload}" for overload in ("Scalar", "Tensor") for long, short in (
        ("greater", "gt"), ("greater_equal", "ge"), ("less", "lt"), ("less_equal", "le"), ("not_equal", "ne"))},
}  # fmt: skip
_SIZED = (
    "new_zeros",
    "new_ones",
    "new_full",
    "new_empty",
    "zeros",
    "ones",
    "full",
    "empty",
    "zeros_like",
    "ones_like",
    "full_like",
    "empty_like",
)


# Views whose elements have the order of what they are of.
_KEEP_ORDER = {"view", "reshape", "_unsafe_view", "flatten", "unflatten", "squeeze", "unsqueeze", "view_as"}


class ExportError(ValueError, ExplainedError):
    """The network cannot be trained by mp; the message says why."""


class Graph:
    """The values of a traced network.

    noise_in_evaluation has the sites of random operations that draw in evaluation mode too. With is_inference, the trace
    is of evaluation mode.
    """

    def __init__(
        self,
        program: torch.export.ExportedProgram,
        net: nn.Module,
        noise_in_evaluation: Iterable[Hashable] = (),
        *,
        is_inference: bool = False,
    ) -> None:
        self._is_inference = is_inference
        self._draws = Draws(set(noise_in_evaluation))
        self.values: list[list[Any]] = []
        self.constants: list[dict[str, Any]] = []
        self.kept: dict[str, int] = {}  # constants that the state_dict has, by name
        self.layers: dict[str, str] = {}  # the values of three or four dimensions that modules return
        self.folded: set[str] = set()  # buffers that the graph has as constants
        self._state = net.state_dict(keep_vars=True)
        self._first_names = {id(t): name for name, t in reversed(self._state.items())}
        self._declared: dict[str, str] = {}  # the values of parameters and buffers
        self._where: dict[Node, Any] = {}  # "%3", or a tensor that is a constant
        self._made: dict[Node, Any] = {}  # the same when it was made, whatever was written into it later
        # what a node shares memory with, and how that takes its change
        self._parts: dict[Node, tuple[Node, str, list[Any]]] = {}
        self._sizes: dict[Node, Any] = {}
        signature = program.graph_signature
        inline_blocks(program.graph_module, {*signature.inputs_to_parameters, *signature.inputs_to_buffers})
        self._order: dict[Node, float] = {node: i for i, node in enumerate(program.graph.nodes)}
        self._counters = {
            name for name, buffer in signature.inputs_to_buffers.items() if buffer.endswith("num_batches_tracked")
        }
        self._outputs = signature.user_outputs
        constants = {**program.constants}
        unused: set[Node] = set()  # may be unsupported, as the parts of an attention mask that transformers discards
        for node in reversed(program.graph.nodes):
            is_pure = isinstance(node.target, torch._ops.OpOverload) and not node.target._schema.is_mutable
            if (is_pure or isinstance(node.meta.get("val"), torch.SymFloat)) and unused >= set(node.users):
                unused.add(node)
        for node in (n for n in program.graph.nodes if n not in unused):
            if node.op == "placeholder":
                self._placeholder(node, signature, constants)
            elif node.op == "call_function":
                self._call(node)
                self._made.setdefault(node, self._where.get(node))
            elif node.op == "get_attr":
                attribute = operator.attrgetter(str(node.target))(program.graph_module)
                if isinstance(attribute, torch.Tensor):  # otherwise a subgraph, whose call is refused
                    self._where[node] = attribute.detach().clone()
            elif node.op == "output":
                self._output(node)
        self._find_layers(program, net)
        self._prune()

    def describe(self) -> dict[str, Any]:
        return {"kept": self.kept, "constants": self.constants, "result": self.result, "values": self.values}

    def tensors(self) -> dict[str, torch.Tensor]:
        """The weights and other tensors of the state_dict, as a file of weights has them."""
        return {name: t.detach().clone().contiguous() for name, t in self._state.items() if isinstance(t, torch.Tensor)}

    def find_aliases(self) -> dict[str, str]:
        """Maps the further names of shared tensors to their first, which the graph uses."""
        return {
            name: self._first_names[id(t)]
            for name, t in self._state.items()
            if isinstance(t, torch.Tensor) and self._first_names[id(t)] != name
        }

    def store(self, names: Iterable[str]) -> dict[str, int]:
        """Adds those of the tensors that the state_dict has to the constants, and returns their indices."""
        return {
            name: self._table(self._state[name])
            for name in sorted(names)
            if isinstance(self._state.get(name), torch.Tensor)
        }

    def keep_undeclared(self, except_for: Iterable[str]) -> None:
        """Stores the rest of the state_dict, such as integer buffers, so that mp can return it complete."""
        self.kept |= self.store(set(self._first_names.values()) - {*self._declared, *except_for})

    # Values

    def _put(self, op: str, *args: Any) -> str:
        self.values.append([op, *args])
        return f"%{len(self.values) - 1}"

    def _placeholder(self, node: Node, signature: Any, constants: dict[str, Any]) -> None:
        parameter = signature.inputs_to_parameters.get(node.name)
        buffer = signature.inputs_to_buffers.get(node.name)
        lifted = signature.inputs_to_lifted_tensor_constants.get(node.name)
        if parameter is not None or buffer in self._state:
            value = self._state[parameter or buffer]
            name = self._first_names[id(value)]
            if not value.is_floating_point() or not value.numel():
                self._where[node] = value.detach().clone()
                if node.users and node.name not in self._counters:
                    self.folded.add(name)
                return
            if name not in self._declared:
                self._declared[name] = self._put("parameter" if parameter else "buffer", name, list(value.shape))
            self._where[node] = self._declared[name]
        elif buffer is not None or lifted is not None:
            self._where[node] = constants[buffer if lifted is None else lifted].detach().clone()
        else:
            self._where[node] = self._put("input")

    def _constant(self, value: torch.Tensor) -> str:
        """The value of a tensor that depends on nothing."""
        at: list[Any] = ["constant", self._table(value)]
        return f"%{self.values.index(at)}" if at in self.values else self._put(*at)

    def _table(self, value: torch.Tensor) -> int:
        """The number of such a tensor among the constants."""
        if value.is_floating_point() and (value.dtype != torch.float64 or torch.equal(value.float().double(), value)):
            value = value.float()
        if value.dtype not in (torch.float64, torch.float32, torch.int64, torch.int32, torch.bool, torch.uint8):
            raise ExportError(f"a constant of type {value.dtype}")
        value = value.detach().contiguous()
        raw = value.numpy().tobytes()
        described = {
            "type": str(value.dtype).removeprefix("torch."),
            "shape": list(value.shape),
            "data": base64.b64encode(zlib.compress(raw, 9)).decode(),
        }
        if described not in self.constants:
            if len(raw) > MOST_CONSTANTS:
                raise ExportError(
                    f"a constant of {len(raw) >> 20} MiB, which depends on neither inputs nor parameters: "
                    "make it a parameter or smaller"
                )
            self.constants.append(described)
        return self.constants.index(described)

    def _given(self, a: Any, node: Node, kind: str = "") -> Any:
        """An argument as the format has it."""
        is_size = isinstance(a, Node) and a in self._sizes
        if kind in ("Tensor", "Optional[Tensor]") and (is_size or isinstance(a, (int, float))):
            return self._tensor(
                a, torch.bool if isinstance(a, bool) else torch.float32 if isinstance(a, float) else torch.int64, node
            )
        if "number" in kind and isinstance(a, bool):
            return int(a)
        if isinstance(a, Node):
            if is_size:
                if isinstance(self._sizes[a], dict) and ("number" in kind or "float" in kind):
                    raise self._refuse(node, "takes the batch size as a number: make it a tensor with torch.full")
                return self._sizes[a]
            value = self._where[a]
            return self._constant(value) if isinstance(value, torch.Tensor) else value
        if isinstance(a, (list, tuple)):
            return [self._given(x, node, kind) for x in a]
        if a is None or isinstance(a, (bool, str, dict)):
            return a
        if isinstance(a, (int, float)):
            if "float" in kind or isinstance(a, float):
                return float(a) if abs(float(a)) < float("inf") else str(float(a))
            return a
        raise self._refuse(node, f"takes {a!r}, which cannot be serialised")

    def _tensor(self, a: Any, dtype: torch.dtype, node: Node) -> str:
        """A node, a size or a number as a tensor of that dtype."""
        if isinstance(a, Node) and a not in self._sizes:
            return self._cast(self._given(a, node), a.meta["val"].dtype, dtype, node)
        number = self._sizes[a] if isinstance(a, Node) else a
        if not isinstance(number, dict):
            known = torch.tensor(number, dtype=torch.float64 if isinstance(number, float) else None).to(dtype)
            if dtype not in (torch.int8, torch.int16) and (
                not dtype.is_floating_point or known.float().item() == number
            ):
                return self._constant(known)
        # not rounded to float32
        return self._put(
            "scalar", self._given(number, node, "number"), "float" if dtype.is_floating_point else _DTYPES[dtype]
        )

    def _cast(self, value: str, old: torch.dtype, new: torch.dtype, node: Node) -> str:
        if new not in _DTYPES:
            raise self._refuse(node, f"casts to {new}, which mp does not support")
        changes_nothing = old == new or old.is_floating_point and _DTYPES[new] == "float"
        return value if changes_nothing else self._put("cast", value, _DTYPES[new])

    # Calls

    def _call(self, node: Node) -> None:
        if not isinstance(node.target, torch._ops.OpOverload):
            self._python(node)
            return
        op = node.target._opname + f".{node.target._overloadname}".removesuffix(".default")
        name = op.split(".")[0]
        if node.target.namespace == "prims":
            self._where[node] = self._decompose(node, f"calls {node.target}, which mp does not support")
            return
        if node.target.namespace not in ("aten", "mp_export"):
            raise self._refuse(node, f"{node.target} is not an ATen operation")
        if name in ("sym_size", "size"):
            self._sizes[node] = self._size(node.args[0].meta["val"].shape[node.args[1]], node)
            return
        if name in ("_assert_async", "_assert_scalar", "sym_constrain_range", "_assert_tensor_metadata"):
            return
        schema = node.target._schema
        args = list(node.args)
        args += [node.kwargs.get(a.name, a.default_value) for a in schema.arguments[len(args) :]]
        in_place = is_in_place(node)
        if in_place and not name.startswith("_"):
            name = name[:-1]
            op = ".".join([name, *op.split(".")[1:]])
        drawn = self._draws.rewrite(Call(self, node), name, args)
        is_fixed = drawn is None and self._fixed(node, name, args)
        if drawn is not None:
            self._where[node] = drawn
        elif not is_fixed and name in _SAME:
            source, old, new = args[0], args[0].meta["val"].dtype, node.meta["val"].dtype
            self._where[node] = self._where[source] if old == new else self._tensor(source, new, node)
        elif not is_fixed:
            kinds = [str(a.type) for a in schema.arguments]
            try:
                self._where[node] = self._operation(node, _OTHER.get(op, op), args, kinds, schema.arguments)
            except UnsupportedCall as refusal:
                self._where[node] = self._decompose(node, str(refusal))
        if in_place and not is_fixed and name in _NO_GRADIENT - {"detach", "random"}:  # x.gt_(0) keeps the dtype of x
            self._where[node] = self._cast(self._where[node], torch.bool, node.meta["val"].dtype, node)
        if in_place:
            self._made[node], self._parts[node] = self._where[node], (args[0], "same", [])
            if not is_fixed:
                self._write(node, self._where[node])
            # the constant was changed in place, and its views with it
            elif self._whole(node).name not in self._counters:
                self._check_writable(node)
        elif name in ("slice", "select"):
            self._parts[node] = (args[0], name + "_scatter", args[1:])
        elif name in _SAME or name in _KEEP_ORDER:
            if not name.startswith("lift_fresh") and shares_memory(node, args[0]):
                self._parts[node] = (args[0], "same" if name in _SAME else "reshape", [])
        elif any(a.alias_info is not None for a in schema.returns) and isinstance(args[0], Node):
            self._parts[node] = (args[0], "detach" if name == "detach" else "", [])

    def _decompose(self, node: Node, refusal: str) -> Any:
        """The value of a call by the first of its decompositions that the format can express."""
        for parts, result in decompose(node):
            start = self._order[(parts or [node])[0].prev]
            self._order |= {
                part: start + (self._order[node] - start) * (i + 1) / (len(parts) + 1) for i, part in enumerate(parts)
            }
            try:
                for part in parts:
                    self._call(part)
            except ExportError:
                continue
            return map_arg(result, self._where.__getitem__)
        raise self._refuse(node, refusal)

    def _python(self, node: Node) -> None:
        """Calls of Python's own operators: parts of several results, and sizes."""
        if node.target is operator.getitem:
            source = self._where[node.args[0]]
            self._where[node] = (
                source[node.args[1]] if isinstance(source, (list, tuple)) else self._put("item", source, node.args[1])
            )
            if node.args[0] in self._parts:  # one of the views that split returns
                self._parts[node] = (self._parts[node.args[0]][0], "", [])
        elif node.target is torch.tensor:  # a literal in a decomposition
            self._where[node] = node.meta["val"].clone()
        elif isinstance(node.meta.get("val"), (torch.SymInt, int)):
            self._sizes[node] = self._size(node.meta["val"], node)
        elif isinstance(node.meta.get("val"), (torch.SymBool, bool)) or "assert" in str(node.target):
            return  # conditions on sizes, which hold for every batch
        elif getattr(node.target, "__name__", "") == "wrap_with_autocast":
            raise self._refuse(node, "uses torch.autocast: remove it, and train with --precision")
        else:
            raise self._refuse(node, f"{node.target} is not an ATen operation")

    def _size(self, size: Any, node: Node) -> Any:
        """A size as the format has it: a number, or so many times the batch."""
        if not isinstance(size, torch.SymInt) or not size.node.expr.free_symbols:
            return int(size)
        expression = size.node.expr
        symbol = next(iter(expression.free_symbols))
        times = expression.subs(symbol, 1)
        if expression != times * symbol or not times.is_integer:
            raise self._refuse(node, f"makes a size of {expression}, which is not a multiple of the batch size")
        return {"batch": int(times)}

    def _shape(self, val: torch.Tensor, node: Node) -> list[Any]:
        return [self._size(s, node) for s in val.shape]

    def _operation(self, node: Node, op: str, args: list[Any], kinds: list[str], formal: Any) -> Any:
        val = node.meta.get("val")
        if op in REWRITES:
            return REWRITES[op](Call(self, node), *args)
        if op == "dropout" or op == "feature_dropout":
            return self._dropout(node, op, args)
        if op == "_native_batch_norm_legit_functional":  # of PyTorch before 2.5; its other results are the statistics
            return [self._operation(node, "batch_norm", args, kinds, formal), None, None, None, None]
        if op == "batch_norm":
            x, weight, bias, mean, variance, training, momentum, eps = args[:8]
            if mean is not None and not training and not self._is_inference:
                raise self._refuse(
                    node,
                    "is a batch norm that stays in eval mode during training: "
                    "export it as usual, and train with --freeze",
                )
            return self._put(
                op, *(self._given(a, node) for a in (x, weight, bias, mean, variance)), float(momentum), float(eps)
            )
        if op == "reshape_as":
            op, args, kinds = "reshape", [args[0], self._shape(val, node)], ["Tensor", "int[]"]
        elif op == "movedim.int":
            order = list(range(val.dim()))
            order.insert(args[2] % val.dim(), order.pop(args[1] % val.dim()))
            op, args = "permute", [args[0], order]
        elif (
            op.endswith(".Tensor")
            and op.split(".")[0] in ("add", "sub", "mul", "div")
            and isinstance(args[1], (int, float))
        ):
            op, kinds = op.replace(".Tensor", ".Scalar"), ["Tensor", "number", "number"]
        elif op in (
            "mean",
            "mean.dim",
            "sum",
            "sum.dim_IntList",
            "softmax.int",
            "log_softmax.int",
            "linalg_vector_norm",
        ):
            # the last is a dtype to cast to first
            args = [args[0] if args[-1] is None else self._tensor(args[0], args[-1], node), *args[1:-1]]
        else:
            if op == "scaled_dot_product_attention":
                args = self._plain_attention(args)
            while (
                len(args) > 1
                and formal[len(args) - 1].default_value == args[-1]
                and formal[len(args) - 1].has_default_value()
            ):
                args.pop()
        if op == "reshape":
            op, args, kinds = self._regroup(args, val, node)
        if op not in OPERATIONS:
            raise UnsupportedCall(f"calls {op}, which mp does not support")
        if len(args) > _MOST_ARGUMENTS.get(op, len(args)):
            raise UnsupportedCall(f"calls {op} with {formal[len(args) - 1].name}, which mp does not support")
        if _changes_nothing(op, args, val):
            return self._where[args[0]]
        tensors = [a for a in _nodes(args) if isinstance(a.meta.get("val"), torch.Tensor)]
        if (
            isinstance(val, torch.Tensor)
            and val.is_floating_point()
            and not any(a.meta["val"].is_floating_point() for a in tensors)
        ):
            # Type promotion, as in mask * 0.5, would give float32 whatever the network's precision.
            args = [self._tensor(a, val.dtype, node) if isinstance(a, Node) and a in tensors else a for a in args]
        return self._put(op, *(self._given(a, node, kind) for a, kind in zip(args, kinds, strict=False)))

    def _plain_attention(self, args: list[Any]) -> list[Any]:
        """Removes a mask that hides nothing and a scale that is the default, which transformers passes."""
        mask = args[3]
        while isinstance(mask, Node) and mask.target is torch.ops.aten.expand.default:
            mask = mask.args[0]
        known = self._where.get(mask)
        if isinstance(known, torch.Tensor) and (known.all() if known.dtype == torch.bool else not known.any()):
            args[3] = None
        if args[6] == args[0].meta["val"].shape[-1] ** -0.5:
            args[6] = None
        return args

    def _regroup(self, args: list[Any], val: torch.Tensor, node: Node) -> tuple[str, list[Any], list[str]]:
        """A change of shape that names only the dimensions that it changes: it then holds for images of other sizes
        too.
        """
        old, new = list(args[0].meta["val"].shape), list(val.shape)
        both, first, last = min(len(old), len(new)), 0, 0
        while first < both and str(old[first]) == str(new[first]):
            first += 1
        while last < both - first and str(old[-1 - last]) == str(new[-1 - last]):
            last += 1
        before, after = len(old) - first - last, len(new) - first - last
        if before == 1 and after > 1:
            return (
                "unflatten.int",
                [args[0], first, [self._size(s, node) for s in new[first : len(new) - last]]],
                ["Tensor", "int", "int[]"],
            )
        if before > 1 and after == 1:
            return "flatten.using_ints", [args[0], first, first + before - 1], ["Tensor", "int", "int"]
        return "reshape", args, ["Tensor", "int[]"]

    # What is random

    def _dropout(self, node: Node, op: str, args: list[Any]) -> Any:
        x, p, training = args[:3]
        if p == 0 or not training:
            return self._where[x]
        return self._put(op, self._given(x, node), float(p))

    # What never changes

    def _fixed(self, node: Node, name: str, args: list[Any]) -> bool:
        """Computes what depends on neither images nor weights, now."""
        val = node.meta.get("val")
        inputs = list(_nodes(args))
        if name in _SIZED:
            self._where[node] = self._filled(node, name, args)
            return True
        if name == "with_gradient" and isinstance(self._where[args[1]], torch.Tensor):  # a constant needs no gradient
            self._where[node] = self._where[args[0]]
            return True
        known = [self._sizes.get(a, self._where.get(a)) for a in inputs]
        if not all(isinstance(a, (int, torch.Tensor)) for a in known) or not isinstance(
            val, (torch.Tensor, list, tuple)
        ):
            return False
        if torch.Tag.nondeterministic_seeded in node.target.tags:
            raise self._refuse(
                node,
                f"draws random numbers with {name}, which mp does not support: use rand, randn, randint or bernoulli",
            )

        def real(a: Any) -> Any:
            if isinstance(a, Node):
                return self._sizes[a] if a in self._sizes else self._where[a]
            return [real(x) for x in a] if isinstance(a, (list, tuple)) else a

        kwargs = {k: v for k, v in node.kwargs.items() if k != "device"}
        with torch.no_grad():
            self._where[node] = node.target(*(real(a) for a in node.args), **{k: real(v) for k, v in kwargs.items()})
        return True

    def _filled(self, node: Node, name: str, args: list[Any]) -> Any:
        """The result of a constructor such as zeros or full_like."""
        val = node.meta["val"]
        fill = dict(zip((a.name for a in node.target._schema.arguments), args, strict=True)).get(
            "fill_value", int("ones" in name)
        )
        if not isinstance(fill, Node) and not any(isinstance(s, torch.SymInt) for s in val.shape):
            return torch.full([int(s) for s in val.shape], fill, dtype=val.dtype)
        if name.endswith("_like"):  # holds for images of other sizes too
            return self._put("expand_as", self._tensor(fill, val.dtype, node), self._given(args[0], node))
        return self._put("expand", self._tensor(fill, val.dtype, node), self._shape(val, node))

    def _whole(self, node: Node) -> Node:
        """The node that owns a node's memory."""
        while node in self._parts:
            node = self._parts[node][0]
        return node

    def _check_writable(self, node: Node) -> None:
        if self._whole(node).op == "placeholder":
            raise self._refuse(node, "changes an input, a parameter or a buffer in place: assign the result instead")

    def _write(self, node: Node, new: Any) -> None:
        """Gives the new value of a node that was changed in place to all that share its memory and are used later."""
        self._check_writable(node)
        call, root, now = Call(self, node), self._whole(node), self._order[node]
        later = {
            n
            for n in {root, *self._parts}
            if n is not node and self._whole(n) is root and any(self._order[user] > now for user in n.users)
        }
        while later and node in self._parts:
            node, how, args = self._parts[node]
            if how == "reshape":
                new = self._put("reshape", new, self._shape(node.meta["val"], node))
            elif how.endswith("_scatter"):
                new = self._put(how, self._given(node, node), new, *(self._given(a, node) for a in args))
            elif how == "detach":  # autograd does not see the change
                new = call.straight_through(new, node) if node.meta["val"].is_floating_point() else new
            elif how != "same":
                break
            self._where[node] = new
            later.discard(node)
        if later:
            raise call.refuse(
                "modifies a tensor in place while another view of it is used later: assign the result instead"
            )

    # Results

    def _output(self, node: Node) -> None:
        results = [a for a in _nodes(node.args) if a.name in self._outputs]
        if len(results) != 1:
            raise ExportError(
                f"the network returns {len(results)} tensors in training, but mp needs a single tensor of logits: "
                "disable auxiliary outputs, or wrap the network"
            )
        self.result = self._given(results[0], node)

    def _find_layers(self, program: torch.export.ExportedProgram, net: nn.Module) -> None:
        """Finds the last value that each module computes, under all of its names."""
        modules = dict(net.named_modules(remove_duplicate=False))
        last: dict[int, Node] = {}
        for node in (n for n in program.graph.nodes if isinstance(self._made.get(n), str)):
            for path, _ in node.meta.get("nn_module_stack", {}).values():
                last[id(modules.get(path))] = node
        for path, module in modules.items():
            val = last[id(module)].meta.get("val") if id(module) in last else None
            if "." in path and isinstance(val, torch.Tensor) and val.dim() in (3, 4):
                self.layers[path] = self._made[last[id(module)]]

    def _reached(self, roots: list[Any], by_gradient: bool = False) -> set[str]:
        """The values that roots are computed from, or those of them that their gradient flows to."""
        reached, stack = set(), list(roots)
        while stack:
            a = stack.pop()
            if isinstance(a, list):
                stack += a
            elif isinstance(a, str) and a.startswith("%") and a not in reached:
                reached.add(a)
                op, *args = self.values[int(a[1:])]
                stack += _differentiable(op, args) if by_gradient else args
        return reached

    def _prune(self) -> None:
        """Leaves out what the result does not need.

        Parameters that get no gradient become buffers, since PyTorch's optimizers skip them.
        """
        needed, trained = self._reached([self.result]), self._reached([self.result], by_gradient=True)
        place: dict[str, str] = {}
        values: list[list[Any]] = []
        for i, (op, *args) in enumerate(self.values):
            if op == "parameter" and f"%{i}" not in trained:
                op = "buffer"
            elif op != "buffer" and f"%{i}" not in needed:
                continue
            place[f"%{i}"] = f"%{len(values)}"
            values.append([op, *_replaced(args, place)])
        self.values, self.result = values, place[self.result]
        used = sorted({v[1] for v in values if v[0] == "constant"})
        self.constants = [self.constants[i] for i in used]
        for v in values:
            if v[0] == "constant":
                v[1] = used.index(v[1])
        self.layers = {name: place[v] for name, v in self.layers.items() if v in place}

    def _refuse(self, node: Node, why: str) -> ExportError:
        return ExportError(f"{_line(node)}{why}")


def _differentiable(op: str, args: list[Any]) -> list[Any]:
    """The arguments of a call that its gradient flows to."""
    if op.split(".")[0] in _NO_GRADIENT or op == "cast" and "float" not in args[1]:
        return []
    return args[: {"expand_as": 1, "with_gradient": 2}.get(op)]


def _changes_nothing(op: str, args: list[Any], val: Any) -> bool:
    """Whether a call returns what it is given, which PyTorch copies: windows pad and roll by nothing where they fit."""
    if op in ("pad", "constant_pad_nd", "roll"):
        return not any(args[1])
    return op in ("slice.Tensor", "reshape", "expand") and [str(s) for s in args[0].meta["val"].shape] == [
        str(s) for s in val.shape
    ]


def _nodes(a: Any) -> Iterable[Node]:
    if isinstance(a, Node):
        yield a
    elif isinstance(a, (list, tuple)):
        for x in a:
            yield from _nodes(x)
    elif isinstance(a, dict):
        yield from _nodes(list(a.values()))


def _replaced(a: Any, place: dict[str, str]) -> Any:
    if isinstance(a, list):
        return [_replaced(x, place) for x in a]
    return place.get(a, a) if isinstance(a, str) else a


def _line(node: Node) -> str:
    """The line of the user's source that a node is of, or else its layer, as the beginning of a sentence."""
    frames = [line.strip() for line in (node.stack_trace or "").splitlines()]
    places = [i for i, line in enumerate(frames) if line.startswith("File ")]
    own = [i for i in places if "/torch/" not in frames[i] and "/mp_trainer/" not in frames[i]]
    if not own:
        layers = list(node.meta.get("nn_module_stack", {}).values())
        if not layers:
            return ""
        path, kind = layers[-1]
        return f"layer {path.removeprefix('net.')} ({kind.rpartition('.')[2]}): "
    at = own[-1]
    code = frames[at + 1] if at + 1 < len(frames) else ""
    return f"{frames[at]}: {code}: " if code else f"{frames[at]}: "
