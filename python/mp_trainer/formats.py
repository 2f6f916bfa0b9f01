"""Converts a file of `mp export` with PyTorch's exporters: python -m mp_trainer.formats IN.safetensors OUT.onnx (or OUT.pt2)."""

from __future__ import annotations

import contextlib
import json
import os
import sys

import torch

from .exported import load


def convert(source: str, out: str) -> None:
    """Writes a model that maps "images" [batch channels size size], preprocessed as its metadata specifies, to "logits" [batch classes]."""
    net = load(source).eval().requires_grad_(False)
    spec = net.transform.spec
    metadata = {"classes": json.dumps(net.classes), "preprocessing": json.dumps(spec)}
    example = (torch.zeros(2, spec["channels"], spec["size"], spec["size"]),)
    shapes = ({0: torch.export.Dim("batch", min=1, max=1 << 16)},)
    program = torch.export.export(net, example, dynamic_shapes=shapes, strict=False)
    unfinished = "{}.part{}".format(*os.path.splitext(out))
    try:
        if out.endswith(".pt2"):
            torch.export.save(program, unfinished, extra_files=metadata)
        else:
            onnx = torch.onnx.export(program, example, dynamic_shapes=shapes, input_names=["images"], output_names=["logits"], dynamo=True, verbose=False)
            for node in onnx.model.graph:
                node.metadata_props.clear()  # stack traces, with this machine's paths
            onnx.model.metadata_props.update(metadata)
            onnx.save(unfinished, external_data=False)
        os.replace(unfinished, out)
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.remove(unfinished)


if __name__ == "__main__":
    convert(*sys.argv[1:])
