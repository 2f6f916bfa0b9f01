"""Prints droppath.json: for the embedded hub architectures, the layer that precedes each drop path of timm or
transformers, and its rate.
"""

import json

import timm
import torch
import transformers

RATE = 0.3
TIMM = ["resnet18", "resnet50", "efficientnet_b0", "mobilenetv3_large_100", "convnext_tiny", "vit_tiny_patch16_224"]


def record_drops(net: torch.nn.Module) -> dict[str, float]:
    # transformers renames this layer when it loads a file, and mp keeps the name in the file.
    names = {module: name.replace("o_proj", "output.dense") for name, module in net.named_modules()}
    layers: list[str] = []
    drops: dict[str, float] = {}

    def record(module: torch.nn.Module, _: object) -> None:
        if isinstance(module, torch.nn.Conv2d | torch.nn.Linear):
            layers.append(names[module])
        elif getattr(module, "drop_prob", 0):
            drops[layers[-1]] = round(module.drop_prob, 7)

    for module in names:
        module.register_forward_pre_hook(record)
    with torch.no_grad():
        net(torch.zeros(1, 3, 224, 224))
    return drops


def main() -> None:
    nets = {name: timm.create_model(name, drop_path_rate=RATE) for name in TIMM}
    config = transformers.Dinov2Config(hidden_size=24, num_attention_heads=6, drop_path_rate=RATE)
    nets["dinov2-small"] = transformers.Dinov2ForImageClassification(config)
    print(json.dumps({name: record_drops(net) for name, net in nets.items()}, indent=1))


main()
