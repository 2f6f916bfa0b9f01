"""Exports the model in a folder with the Hugging Face layout, for an architecture whose graph mp does not include:

    python -m mp_trainer.hub FOLDER SIZE OUT.safetensors

It reads local files only and never runs code from the folder. Tensors keep the names that save_pretrained gives them.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import tempfile
from typing import Any

import torch
from safetensors.torch import load_file
from torch import nn

from .export import ExportError, describe, renamed, write

# A size that no vision transformer is trained at, so that tracing records how it resizes its position embeddings.
_OTHER_SIZE = 112


def from_timm(config: dict[str, Any], **options: Any) -> nn.Module:
    import timm

    if not timm.is_model(config["architecture"]):  # create_model would also take the name of a repository
        raise ExportError(f"timm {timm.__version__} has no architecture {config['architecture']!r}: pip install --upgrade timm")
    options |= config.get("model_args", {}) | {key: config[key] for key in ("num_classes", "global_pool") if key in config}
    cfg = {key: value for key, value in config.get("pretrained_cfg", {}).items() if key in ("input_size", "fixed_input_size")}
    if "input_size" in cfg:
        options.setdefault("in_chans", cfg["input_size"][0])
    return timm.create_model(config["architecture"], pretrained_cfg_overlay=cfg, **options | {"pretrained": False, "checkpoint_path": None})


def from_folder(folder: str) -> nn.Module:
    with open(os.path.join(folder, "config.json"), encoding="utf-8") as file:
        config = json.load(file)
    if "architecture" in config:
        net, path = from_timm(config), os.path.join(folder, "model.safetensors")
        net.load_state_dict(load_file(path) if os.path.exists(path) else torch.load(os.path.join(folder, "pytorch_model.bin"), "cpu", weights_only=True))
        return net
    import transformers

    headless = not any("Classification" in name for name in config.get("architectures", []))
    options = {"local_files_only": True, "trust_remote_code": False, "output_loading_info": True} | ({"num_labels": 1} if headless else {})
    net, loaded = transformers.AutoModelForImageClassification.from_pretrained(folder, **options)
    if missing := sorted(name for name in loaded["missing_keys"] if name.startswith(net.base_model_prefix)):
        raise ExportError(f"the weights lack {len(missing)} tensors of {type(net).__name__}, such as {missing[0]}")
    return net


def graph_of(net: nn.Module, size: int) -> tuple[dict[str, Any], dict[str, torch.Tensor]]:
    """The graph, for any image size if the network allows it, and the weights."""
    if not hasattr(net, "save_pretrained"):
        return describe(net, size, None)[:2]
    described = None
    with contextlib.suppress(ExportError):
        described, tensors, _ = describe(net, _OTHER_SIZE, None)
    if not described or not described["any_side"]:
        described, tensors, _ = describe(net, size, None)
    names = _saved_names(net)
    return renamed(described | {"side": size}, tensors, lambda name: names.get(name, name))


def _saved_names(net: Any) -> dict[str, str]:
    """transformers renames tensors as it saves them. This saves their indices to find out how; empty if it also merges or splits them."""
    names = list(net.state_dict())
    with tempfile.TemporaryDirectory() as folder:
        net.save_pretrained(folder, state_dict={name: torch.full([1] * t.dim(), float(i)) for i, (name, t) in enumerate(net.state_dict().items())})
        saved = load_file(os.path.join(folder, "model.safetensors"))
    return {names[int(t)]: name for name, t in saved.items()} if all(t.numel() == 1 for t in saved.values()) else {}


if __name__ == "__main__":
    write(sys.argv[3], *graph_of(from_folder(sys.argv[1]), int(sys.argv[2])), {})
