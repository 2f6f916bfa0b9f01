"""Exports the model in a folder with the Hugging Face layout, for an architecture whose graph mp does not include:

    python -m mp_trainer.hub FOLDER SIZE OUT.safetensors [WEIGHTS...]

SIZE is the image size in pixels, which may differ from the model's own. It reads local files only and never runs code
from the folder. Tensors keep the names that save_pretrained gives them. WEIGHTS are the files of a timm model, by
default model.safetensors or pytorch_model.bin. OUT.safetensors.json gets a Report.
"""

import contextlib
import json
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any
from unittest import mock

import torch
from safetensors.torch import load_file
from torch import nn

from .adapt import Classifier
from .backbones import HEAD_TENSORS, attach_head, is_backbone, read_head
from .export import ExportError, describe, renamed, write
from .exported import Exported
from .tool import explain

# A size that no vision transformer is trained at, so that tracing records how it resizes its position embeddings.
_OTHER_SIZE = 112

# timm ignores these in model_args: they are options of create_model, not of the model.
_FACTORY_ARGS = (
    "model_name pretrained pretrained_cfg pretrained_cfg_overlay checkpoint_path "
    "cache_dir scriptable exportable no_jit model_cls variant "
    "model_cfg feature_cfg pretrained_strict pretrained_filter_fn kwargs_filter "
    "pretrained_model_args pruned device dtype"
)


@dataclass
class Report:
    """What mp needs to know about a conversion."""

    headless: bool = False
    keys: list[str] = field(default_factory=list)  # that the configuration class of a transformers model has
    warnings: list[str] = field(default_factory=list)


def from_timm(config: dict[str, Any], **options: Any) -> nn.Module:
    """Builds the model of a configuration. options are arguments of timm.create_model, and override it."""
    import timm

    if not timm.is_model(config["architecture"]):  # create_model would also take the name of a repository
        raise ExportError(
            f"timm {timm.__version__} has no architecture {config['architecture']!r}: pip install --upgrade timm"
        )
    cfg = config.get("pretrained_cfg") or config
    args = {
        key: value
        for key, value in (config.get("model_args") or {}).items()
        if key not in _FACTORY_ARGS.split() and value is not None
    }
    args = {"num_classes": cfg.get("num_classes"), "global_pool": config.get("global_pool")} | args
    if config.get("num_classes") is not None:
        args["num_classes"] = config["num_classes"]
    overlay = {key: cfg[key] for key in ("input_size", "fixed_input_size") if cfg.get(key) is not None}
    if args.get("dynamic_img_size") or args.get("strict_img_size") is False or args.get("use_naflex"):
        overlay["fixed_input_size"] = False
    if "input_size" in overlay:
        args.setdefault("in_chans", overlay["input_size"][0])
    overlay |= options.pop("pretrained_cfg_overlay", {})
    name = config["architecture"].partition(".")[0]  # a tag names weights, which this version of timm need not know
    try:
        return timm.create_model(name, pretrained_cfg_overlay=overlay, **args | options)
    except (TypeError, AssertionError, KeyError) as error:
        raise ExportError(
            f"timm {timm.__version__} cannot build {name} with the model_args in config.json: {explain(error)}"
        ) from error


def _read_tensors(paths: Sequence[str]) -> dict[str, torch.Tensor]:
    tensors: dict[str, torch.Tensor] = {}
    for path in paths:
        tensors |= load_file(path) if path.endswith(".safetensors") else torch.load(path, "cpu", weights_only=True)
    return {name.removeprefix("timm_model."): t for name, t in tensors.items()}


def _load_timm(config: dict[str, Any], tensors: dict[str, torch.Tensor], report: Report) -> nn.Module:
    net: Any = from_timm(config)
    head = [name for name, p in net.named_parameters() if any(p is q for q in _head_parameters(net))]
    # transformers saves a TimmWrapperModel with its old num_classes
    if head and net.state_dict().keys() - tensors.keys() == set(head):
        net = from_timm(config, num_classes=0)
    report.headless, args = net.num_classes == 0, config.get("model_args") or {}
    if ignored := [key for key in _FACTORY_ARGS.split() if key in args]:
        report.warnings.append(f"ignoring model_args that timm reserves: {', '.join(ignored)}")
    if (
        config.get("global_pool")
        and not args.get("global_pool")
        and _pool_of(net) != _pool_of(from_timm(config | {"global_pool": None}))
    ):
        report.warnings.append(
            f"using global_pool={config['global_pool']} from config.json, which timm ignores unless it is in model_args"
        )
    offset = (config.get("pretrained_cfg") or config).get("label_offset") or 0
    tensors |= {
        name: tensors[name][offset:]
        for name in head
        if name in tensors and len(tensors[name]) == net.num_classes + offset
    }
    try:
        net.load_state_dict(tensors)
        return net
    except RuntimeError as error:
        mismatch = ExportError(f"the weights do not match the architecture in config.json: {explain(error)}")
    return _load_with_timm_filter(config, tensors, mismatch, num_classes=net.num_classes)


def _resize_timm(net: Any, config: dict[str, Any], size: int) -> nn.Module:
    """Rebuilds a model that takes one image size for another, as timm.create_model does with img_size."""
    own = (config.get("model_args") or {}).get("img_size") or net.pretrained_cfg["input_size"]
    if not net.pretrained_cfg.get("fixed_input_size") or size == (own if isinstance(own, int) else own[-1]):
        return net
    refusal = ExportError(
        f"timm cannot adapt the weights of {config['architecture']} to images of {size} px: use the model's own size"
    )
    return _load_with_timm_filter(config, net.state_dict(), refusal, num_classes=net.num_classes, img_size=size)


def _load_with_timm_filter(
    config: dict[str, Any], tensors: dict[str, torch.Tensor], mismatch: ExportError, **options: Any
) -> nn.Module:
    """timm's own loader knows the tensor names of its earlier versions, and resamples position embeddings.

    It may skip tensors, so it runs with two seeds.
    """
    source = {
        "state_dict": tensors,
        "url": None,
        "hf_hub_id": None,
        "custom_load": False,
        "num_classes": options["num_classes"],
        "label_offset": 0,
    }
    try:
        nets = []
        for seed in 0, 1:
            torch.manual_seed(seed)
            nets.append(
                from_timm(
                    config, pretrained=True, pretrained_cfg_overlay=source | {"state_dict": dict(tensors)}, **options
                )
            )
    except Exception as error:
        raise mismatch from error
    if not all(map(torch.equal, nets[0].parameters(), nets[1].parameters())):
        raise mismatch
    return nets[0]


def _head_parameters(net: Any) -> list[nn.Parameter]:
    heads = net.get_classifier() if hasattr(net, "get_classifier") else ()
    return [
        p for head in (heads if isinstance(heads, tuple) else [heads]) if head is not None for p in head.parameters()
    ]


def _pool_of(net: nn.Module) -> list[str]:
    """The kinds of global pooling in a timm model."""
    return [
        kind
        for m in net.modules()
        for name in ("pool_type", "global_pool")
        if isinstance(kind := getattr(m, name, None), str)
    ]


def _load_transformers(folder: str, report: Report) -> nn.Module:
    import transformers

    local = {"local_files_only": True, "trust_remote_code": False}

    def load(**options: Any) -> tuple[Any, list[str], list[str]]:
        torch.manual_seed(0)  # for a placeholder head
        config = transformers.AutoConfig.from_pretrained(folder, **local, **options)
        config.return_dict, config.problem_type, config.architectures = True, None, config.architectures or []
        model_class = transformers.AutoModel if is_backbone(config) else transformers.AutoModelForImageClassification
        try:
            net, info = model_class.from_pretrained(
                folder, config=config, output_loading_info=True, ignore_mismatched_sizes=True, **local
            )
        except (KeyError, TypeError, RuntimeError) as error:
            raise ExportError(
                f"transformers {transformers.__version__} cannot build the model in config.json: {explain(error)}"
            ) from error
        if mismatched := sorted(key if isinstance(key, str) else key[0] for key in info["mismatched_keys"]):
            raise ExportError(
                "the weights do not match config.json: "
                f"{len(mismatched)} tensors have other shapes, such as {mismatched[0]}"
            )
        missing, unused = (
            sorted(n for n in info[key] if not n.endswith("num_batches_tracked"))
            for key in ("missing_keys", "unexpected_keys")
        )
        return net.float(), missing, unused

    net, missing, unused = load()
    last_layer = [name for name, _ in net.named_parameters()][-1]
    if is_backbone(net.config):
        if net.main_input_name != "pixel_values":
            raise ExportError(
                f"{type(net).__name__} needs other inputs than images: "
                "save its vision model with save_pretrained, and use that folder"
            )
        head = read_head(folder)
        report.headless, unused = (
            head is None,
            [name for name in unused if not name.endswith(HEAD_TENSORS) and not name.startswith("decoder.")],
        )
        attach_head(net, head or nn.Linear(getattr(net.config, "hidden_size", None) or net.config.hidden_sizes[-1], 1))
    elif net.config.num_labels == 0 or last_layer in missing and not last_layer.startswith(net.base_model_prefix + "."):
        report.headless = True
        net, missing, unused = load(num_labels=1, problem_type=None)
        missing = [name for name in missing if name.startswith((net.base_model_prefix + ".", "vision_model."))]
    if missing:
        raise ExportError(f"the weights lack {len(missing)} tensors of {type(net).__name__}, such as {missing[0]}")
    if unused := [name for name in unused if "pooler." not in name]:
        report.warnings.append(
            f"{type(net).__name__} does not use {len(unused)} tensors of the weights, such as {unused[0]}"
        )
    report.keys = [*type(net.config)().to_dict(), *net.config.attribute_map]
    return net


def from_folder(folder: str, size: int, weights: Sequence[str], report: Report) -> nn.Module:
    with open(os.path.join(folder, "config.json"), encoding="utf-8") as file:
        config = json.load(file)
    if "architecture" not in config:
        return _load_transformers(folder, report)
    default = os.path.join(folder, "model.safetensors")
    paths = weights or [default if os.path.exists(default) else os.path.join(folder, "pytorch_model.bin")]
    return _resize_timm(_load_timm(config, _read_tensors(paths), report), config, size)


def graph_of(net: nn.Module, size: int) -> tuple[dict[str, Any], dict[str, torch.Tensor]]:
    """The graph, for any image size if the network allows it, and the weights."""
    if not hasattr(net, "save_pretrained"):
        # When it is exported, timm resamples position embeddings even to their own size.
        with mock.patch("timm.layers.pos_embed.is_exporting", lambda: False, create=True):
            return describe(net, size, None)[:2]
    described = None
    with contextlib.suppress(ExportError):
        described, tensors, _ = describe(net, _OTHER_SIZE, None)
    if (
        not described
        or not described["any_side"]
        or "side_step" in described
        or _differs(net, described, tensors, size)
    ):
        described, tensors, _ = describe(net, size, None)
    names = _saved_names(net) | {name: name for name in HEAD_TENSORS if is_backbone(net.config)}
    return renamed(described | {"side": size}, tensors, lambda name: names.get(name, name))


def _differs(net: nn.Module, described: dict[str, Any], tensors: dict[str, torch.Tensor], size: int) -> bool:
    """Whether a graph is wrong at a size that the network takes.

    Tracing fixes whatever the network computes from the size.
    """
    images = torch.rand(2, 1 if described.get("gray") else 3, size, size, generator=torch.Generator().manual_seed(0))
    with torch.no_grad():
        try:
            want = Classifier(net).eval()(images)
        except Exception:  # noqa: BLE001 - whatever it is, the network does not take them
            return False
        try:
            got = Exported(described, tensors).eval()(images)
        except RuntimeError:
            return True
    return got.shape != want.shape or not torch.allclose(got, want, rtol=0, atol=1e-4 * float(want.abs().max()))


def _saved_names(net: Any) -> dict[str, str]:
    """transformers renames tensors as it saves them.

    This saves their indices to find out how; empty if it also merges or splits them.
    """
    names = list(net.state_dict())
    with tempfile.TemporaryDirectory(prefix=f"mp-hub-pid{os.getpid()}-") as folder:
        net.save_pretrained(
            folder,
            state_dict={
                name: torch.full([1] * t.dim(), float(i)) for i, (name, t) in enumerate(net.state_dict().items())
            },
        )
        saved = load_file(os.path.join(folder, "model.safetensors"))
    return {names[int(t)]: name for name, t in saved.items()} if all(t.numel() == 1 for t in saved.values()) else {}


def main(folder: str, size: str, out: str, *weights: str) -> None:
    report = Report()
    net = from_folder(folder, int(size), weights, report)
    described, tensors = graph_of(net, int(size))
    write(out, described, tensors, {})
    with open(out + ".json", "w", encoding="utf-8") as file:
        json.dump(asdict(report), file)


if __name__ == "__main__":
    main(*sys.argv[1:])
