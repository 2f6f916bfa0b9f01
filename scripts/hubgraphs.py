"""Writes the graphs that mp embeds for common hub architectures. Needs timm and transformers; downloads nothing.

PYTHONPATH=python python scripts/hubgraphs.py model/hub/graphs [NAME...]
"""

import gzip
import json
import pathlib
import sys
from typing import Any

import timm
import transformers
from mp_trainer.hub import graph_of

TIMM = (
    "resnet18 resnet34 resnet50 efficientnet_b0 mobilenetv3_large_100 convnext_tiny "
    "vit_tiny_patch16_224 vit_small_patch16_224 vit_base_patch16_224"
)
DINOV2 = {"model_type": "dinov2", "image_size": 518, "patch_size": 14}
TRANSFORMERS: dict[str, dict[str, Any]] = {
    "resnet-18": {
        "model_type": "resnet",
        "depths": [2, 2, 2, 2],
        "hidden_sizes": [64, 128, 256, 512],
        "layer_type": "basic",
    },
    "resnet-50": {"model_type": "resnet"},
    "vit-base-patch16-224": {"model_type": "vit"},
    "dinov2-small": DINOV2 | {"hidden_size": 384, "num_attention_heads": 6},
    "dinov2-base": DINOV2,
}
# Keys of a configuration that do not change what a classifier computes.
IGNORED = {
    "initializer_range",
    "out_features",
    "out_indices",
    "stage_names",
    "encoder_stride",
    "pooler_output_size",
    "pooler_act",
}


def for_earlier_releases(graph: dict[str, Any]) -> dict[str, Any]:
    """The graph as format 2, so that older clusters still train it.

    They ignore the structure, and infer the same head.
    """
    structure = graph["structure"]
    assert (
        not structure.keys() & {"aliases", "assumed", "frozen"}
        and len(structure["heads"]) == 1
        and "side_step" not in graph
    )
    return graph | {
        "version": 2,
        "layers": {m["names"][0]: m["value"] for m in structure["maps"] if m["layout"] == "NCHW"},
    }


def main(folder: pathlib.Path, names: list[str]) -> None:
    def save(name: str, content: object) -> None:
        (folder / f"{name}.json.gz").write_bytes(
            gzip.compress(json.dumps(content, separators=(",", ":")).encode(), mtime=0)
        )

    for name in names or [*TIMM.split(), *TRANSFORMERS]:
        if name in TRANSFORMERS:
            given = TRANSFORMERS[name]
            net = transformers.AutoModelForImageClassification.from_config(
                transformers.AutoConfig.for_model(**given, num_labels=2)
            )
            generic, defaults = transformers.PretrainedConfig().to_dict(), type(net.config)().to_dict()
            config = {
                key: value for key, value in net.config.to_dict().items() if key not in generic and key not in IGNORED
            } | given
            required = [key for key in config if key == "model_type" or config[key] != defaults[key]]
            about = {"prefix": net.base_model_prefix + ".", "class": type(net).__name__}
        else:
            net = timm.create_model(name, num_classes=2)
            pool = getattr(net, "global_pool", None)
            config = {"architecture": name, "model_args": {}, "global_pool": pool if isinstance(pool, str) else "avg"}
            required, about = ["architecture"], {}
        save(
            name,
            {"config": config, "required": required, **about, "graph": for_earlier_releases(graph_of(net, 224)[0])},
        )


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), sys.argv[2:])
