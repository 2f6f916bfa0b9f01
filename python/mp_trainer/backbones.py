"""Gives a linear head to the models for which transformers has no classifier: DINOv3, MAE, the vision towers of CLIP
and SigLIP, and others.
"""

import os
from collections.abc import Mapping
from typing import Any

import torch
from safetensors import safe_open
from torch import nn

HEAD_TENSORS = ("classifier.weight", "classifier.bias")


def is_backbone(config: Any) -> bool:
    import transformers

    return type(config) not in transformers.MODEL_FOR_IMAGE_CLASSIFICATION_MAPPING


def read_head(folder: str) -> nn.Linear | None:
    """The head that `mp export` saves with a fine-tuned backbone."""
    path = os.path.join(folder, "model.safetensors")
    if not os.path.exists(path):
        return None
    with safe_open(path, "pt") as file:
        if not set(HEAD_TENSORS) <= set(file.keys()):
            return None
        weight, bias = map(file.get_tensor, HEAD_TENSORS)
    head = nn.Linear(weight.shape[-1], len(weight))
    head.load_state_dict({"weight": weight, "bias": bias})
    return head


def attach_head(net: Any, head: nn.Module) -> None:
    """Makes a backbone return the logits of a head, as a classifier of transformers does."""
    # it would drop and shuffle patches as in pretraining, even in evaluation mode
    if net.config.model_type == "vit_mae":
        net.embeddings.random_masking = lambda patches, noise=None: (patches, None, None)
    net.classifier = head
    net.register_forward_hook(lambda module, _, output: {"logits": module.classifier(_pool(module, output))})


def _pool(net: nn.Module, output: Mapping[str, torch.Tensor]) -> torch.Tensor:
    """The model's pooled output, else its class token, else the mean of its last hidden state."""
    if "pooler_output" in output:
        return output["pooler_output"].flatten(1)
    hidden = output["last_hidden_state"]
    if any(name.endswith(("cls_token", "class_embedding")) for name, _ in net.named_parameters()):
        return hidden[:, 0]
    return hidden.mean(1 if hidden.dim() == 3 else (2, 3))
