"""Converts a file of `mp export` with PyTorch's exporters: python -m mp_trainer.formats IN.safetensors OUT.onnx (or
OUT.pt2).
"""

import argparse
import io
import json
import math
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import nn
from torch.overrides import TorchFunctionMode

from ._outputs import replacing
from .exported import Exported
from .heads import load, read_output
from .tool import explain
from .verify import check_file, scores

# The exporter that is based on torch.export writes no older operator set. The TorchScript one does.
_FIRST_DYNAMO_OPSET = 18

# Older operator sets have no bitwise operations, but these are the same for masks.
_LOGICAL: dict[Any, Callable[..., torch.Tensor]] = {
    torch.ops.aten.bitwise_and.Tensor: torch.logical_and,
    torch.ops.aten.bitwise_or.Tensor: torch.logical_or,
    torch.ops.aten.bitwise_xor.Tensor: torch.logical_xor,
}


class _EndToEnd(nn.Module):
    """Maps pixel values in [0, 1] to probabilities. The network's transform loses its normalisation."""

    mean: torch.Tensor
    std: torch.Tensor

    def __init__(self, net: Exported, output: str | None) -> None:
        super().__init__()
        self.net, self.output = net, output
        spec = net.transform.spec
        for name, neutral in ("mean", 0), ("std", 1):
            self.register_buffer(name, torch.tensor(spec[name], dtype=torch.float32).view(1, -1, 1, 1))
            spec[name] = [neutral] * spec["channels"]

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return scores(self.net((images - self.mean) / self.std), self.output)


def _sort(
    x: torch.Tensor, *, stable: bool | None, dim: int = -1, descending: bool = False
) -> tuple[torch.Tensor, torch.Tensor]:
    """Neither ONNX exporter has aten.sort.stable. The plain overload becomes TopK, which is stable."""
    return torch.ops.aten.sort.default(x, dim, descending)


def _split_windows(x: torch.Tensor, dim: int, count: int) -> list[tuple[int, torch.Tensor]]:
    """The start and contents of each window of adaptive pooling.

    They can differ in size, which ONNX's pooling cannot express.
    """
    length, count = int(x.shape[dim]), int(count)
    bounds = [(i * length // count, math.ceil((i + 1) * length / count)) for i in range(count)]
    return [(start, x.narrow(dim, start, end - start)) for start, end in bounds]


def _max_by_window(x: torch.Tensor, dim: int, count: int) -> tuple[torch.Tensor, torch.Tensor]:
    maxima = [(start, *window.max(dim, keepdim=True)) for start, window in _split_windows(x, dim, count)]
    return torch.cat([value for _, value, _ in maxima], dim), torch.cat(
        [start + index for start, _, index in maxima], dim
    )


def _adaptive_max_pool2d(x: torch.Tensor, size: Sequence[int]) -> tuple[torch.Tensor, torch.Tensor]:
    """The maxima and their flat indices, of equal maxima the first."""
    width = int(x.shape[-1])
    row_maxima, columns = _max_by_window(x, x.dim() - 1, size[1])
    maxima, rows = _max_by_window(row_maxima, x.dim() - 2, size[0])
    return maxima, rows * width + columns.gather(x.dim() - 2, rows)


def _adaptive_avg_pool(x: torch.Tensor, size: Sequence[int]) -> torch.Tensor:
    for dim, count in enumerate(size, x.dim() - len(size)):
        x = torch.cat([window.mean(dim, keepdim=True) for _, window in _split_windows(x, dim, count)], dim)
    return x


# Replacements for operations that both ONNX exporters lack.
_DECOMPOSITIONS: dict[Any, Callable[..., Any]] = {
    torch.ops.aten.sort.stable: _sort,
    torch.ops.aten.adaptive_max_pool2d.default: _adaptive_max_pool2d,
}


def _apply_running_statistics(x: torch.Tensor, *args: Any) -> tuple[torch.Tensor, ...]:
    """Batch norm in evaluation mode, as a product and a sum. Its other two results are unused."""
    weight, bias, mean, variance, _momentum, eps = args
    scale = (variance + eps).rsqrt() * (1 if weight is None else weight)
    shift = (0 if bias is None else bias) - mean * scale
    shape = [-1] + [1] * (x.dim() - 2)
    return x * scale.view(shape) + shift.view(shape), x.new_zeros(0), x.new_zeros(0)


def _decompose(program: torch.export.ExportedProgram) -> torch.export.ExportedProgram:
    """Replaces the operations that the exporter based on torch.export cannot write."""
    # 2.11 is the oldest version that is known to work with the batch norm of onnxscript 0.7.
    if torch.__version__ < "2.11":  # TorchVersion compares numerically
        return program.run_decompositions(
            {**_DECOMPOSITIONS, torch.ops.aten._native_batch_norm_legit_no_training.default: _apply_running_statistics}
        )
    if any(node.target in _DECOMPOSITIONS for node in program.graph.nodes):
        return program.run_decompositions(dict(_DECOMPOSITIONS))
    return program


class _ForTorchScript(TorchFunctionMode):
    """Replaces the operations that the TorchScript exporter lacks.

    It also keeps the batch size variable: the tracer follows sizes into Tensor methods, but not into torch.ops.
    """

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        def is_size(a: Any) -> bool:
            return (
                any(map(is_size, a))
                if isinstance(a, list)
                else isinstance(a, torch.Tensor) and a.dim() == 0 and a.dtype == torch.int64
            )

        if func is torch.ops.aten.unflatten.int:  # the exporter loses the rank of its result
            x, dim, sizes = args[0], args[1] % args[0].dim(), args[2]
            return x.reshape(*x.shape[:dim], *sizes, *x.shape[dim + 1 :])
        if func in _DECOMPOSITIONS:
            return _DECOMPOSITIONS[func](*args, **(kwargs or {}))
        is_adaptive_mean = func in (
            torch.ops.aten.adaptive_avg_pool1d.default,
            torch.ops.aten.adaptive_avg_pool2d.default,
        )
        if is_adaptive_mean and max(args[1]) > 1:  # global pooling has its own operator
            return _adaptive_avg_pool(*args)
        if func is torch.ops.aten.trunc.default:
            return torch.where(args[0] < 0, args[0].ceil(), args[0].floor())
        if func in _LOGICAL and all(a.dtype == torch.bool for a in args):
            return _LOGICAL[func](*args)
        if isinstance(func, torch._ops.OpOverload) and is_size(list(args)):
            name = func.overloadpacket.__name__.removeprefix("_unsafe_")
            if name.startswith("upsample_"):
                func = getattr(torch._C._nn, name)
            else:
                func = getattr(torch.Tensor if isinstance(args[0], torch.Tensor) else torch, name, func)
        return func(*args, **(kwargs or {}))


def _to_onnx(net: nn.Module, example: tuple[torch.Tensor], output_name: str, opset: int) -> Any:
    """The network as an onnx.ModelProto with the oldest IR version that has its operator set."""
    import onnx

    if opset > onnx.defs.onnx_opset_version():
        raise ValueError(
            f"--opset {opset}: the newest that onnx {onnx.__version__} knows is {onnx.defs.onnx_opset_version()}"
        )
    names: dict[str, Any] = {"input_names": ["images"], "output_names": [output_name], "opset_version": opset or None}
    needs_torchscript = 0 < opset < _FIRST_DYNAMO_OPSET
    try:
        if needs_torchscript:
            file: Any = io.BytesIO()
            with _ForTorchScript():
                traced = torch.jit._trace.trace(net, example, check_trace=False)  # torch 2.16 has no public name for it
            torch.onnx.export(
                traced,
                example,
                file,
                dynamic_axes={"images": {0: "batch"}, output_name: {0: "batch"}},
                dynamo=False,
                **names,
            )
            model = onnx.load_from_string(file.getvalue())
        else:
            program = _decompose(_to_program(net, example))
            model = torch.onnx.export(
                program, example, dynamic_shapes=_shapes(), dynamo=True, verbose=False, **names
            ).model_proto
    except Exception as error:
        advice = f" (--opset {_FIRST_DYNAMO_OPSET} has more operations)" if needs_torchscript else ""
        raise ValueError(
            f"PyTorch cannot write this network as ONNX{f' with --opset {opset}' if opset else ''}{advice}: "
            f"{explain(error)}"
        ) from error
    written = next(entry.version for entry in model.opset_import if entry.domain in ("", "ai.onnx"))
    if opset and written != opset:
        raise ValueError(f"--opset {opset}: PyTorch cannot convert this network from operator set {written}")
    graph = model.graph
    for part in graph, *graph.node, *graph.input, *graph.output, *graph.value_info, *graph.initializer:
        part.ClearField("metadata_props")  # stack traces with this machine's paths, in a field of IR version 10
        part.ClearField("doc_string")
    if not model.functions:
        model.ir_version = onnx.helper.find_min_ir_version_for(model.opset_import, ignore_unknown=True)
    return model


def _shapes() -> tuple[dict[int, Any]]:
    return ({0: torch.export.Dim("batch", min=1, max=1 << 16)},)


def _to_program(net: nn.Module, example: tuple[torch.Tensor]) -> torch.export.ExportedProgram:
    return torch.export.export(net, example, dynamic_shapes=_shapes(), strict=False)


def convert(source: str, out: str, *, opset: int = 0, end_to_end: bool = False, reference: str | None = None) -> None:
    """Writes a model that maps "images" [batch channels size size], preprocessed as its metadata specifies, to "logits"
    [batch classes].

    A feature extractor returns "features", and a classifier with end_to_end "probabilities". reference is a directory
    for verify.check_file.
    """
    loaded, output = load(source), read_output(source)
    net = (_EndToEnd(loaded, output) if end_to_end else loaded).eval().requires_grad_(False)
    spec = loaded.transform.spec
    output_name = output if output in ("features", "regression") else "probabilities" if end_to_end else "logits"
    metadata = {"classes": json.dumps(loaded.classes), "preprocessing": json.dumps(spec)}
    if output_name == "logits" and output:
        metadata["activation"] = json.dumps(output)
    example = (torch.zeros(2, spec["channels"], spec["size"], spec["size"]),)
    with replacing(out) as unfinished:
        if out.endswith(".pt2"):
            torch.export.save(_to_program(net, example), unfinished, extra_files=metadata)
        else:
            model = _to_onnx(net, example, output_name, opset)
            for key, value in metadata.items():
                model.metadata_props.add(key=key, value=value)
            with open(unfinished, "wb") as written:
                written.write(model.SerializeToString())
        if reference:
            check_file(unfinished, reference, loaded.transform, end_to_end=end_to_end)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("source")
    parser.add_argument("out")
    parser.add_argument("--opset", type=int, default=0)
    parser.add_argument("--end-to-end", action="store_true")
    parser.add_argument("--reference")
    convert(**vars(parser.parse_args()))
