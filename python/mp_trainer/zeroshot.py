"""Builds a zero-shot classifier from a CLIP model of open_clip or transformers (Radford et al., 2021, section 3.1)."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from ._display import shorten_tracebacks
from ._modules import evaluating
from ._process import InputError
from .inputspec import pretrained_cfg

Template = str | Callable[[str], str]


class ZeroShot(nn.Module):
    """Maps normalised images [N 3 S S] to logits: the scaled cosine similarities to the rows of a frozen head."""

    def __init__(self, encoder: nn.Module, rows: Tensor, classes: list[str], cfg: Mapping[str, Any]) -> None:
        super().__init__()
        self.encoder = encoder
        self.head = nn.Linear(rows.shape[1], len(rows), bias=False, device="meta")
        self.head.weight = nn.Parameter(rows, requires_grad=False)
        self.classes = classes
        self.pretrained_cfg = cfg
        self.head.register_load_state_dict_pre_hook(_keep_class_order)

    def forward(self, images: Tensor) -> Tensor:
        output = self.encoder(images)
        embeddings = output[0] if isinstance(output, tuple) else output  # open_clip may add the tokens
        return self.head(F.normalize(embeddings, dim=1))


def _keep_class_order(head: nn.Linear, state: dict[str, Tensor], prefix: str, *_: Any) -> None:
    """Reorders loaded rows to match the module's classes, because a run stores them in the dataset's order."""
    own = head.weight.detach()
    loaded = state.get(prefix + "weight")
    if loaded is None or loaded.shape != own.shape:
        return
    rows = loaded.to(own.device, torch.float32)
    distances, order = torch.cdist(own.float(), rows, compute_mode="donot_use_mm_for_euclid_dist").min(1)
    if (distances < 0.01 * own.norm(dim=1)).all():  # another device rounds the text embeddings differently
        state[prefix + "weight"] = loaded[order.to(loaded.device)]


class _ProjectedTower(nn.Module):
    """The image tower of a transformers model, with the tensor names of CLIPVisionModelWithProjection."""

    def __init__(self, model: Any) -> None:
        super().__init__()
        self.vision_model = model.vision_model
        self.visual_projection = getattr(model, "visual_projection", None) or nn.Identity()  # SigLIP has none
        self.training = model.training

    def forward(self, images: Tensor) -> Tensor:
        return self.visual_projection(self.vision_model(pixel_values=images).pooler_output)


@shorten_tracebacks
def zero_shot(
    model: nn.Module,
    tokenizer: Callable[..., Any],
    classes: Sequence[str] | Mapping[str, str],
    templates: Template | Sequence[Template] = "a photo of a {}.",
) -> ZeroShot:
    """Returns a classifier that shares the image tower of a CLIP model, and records its preprocessing.

    classes are the dataset's class names, or a dict from those to the words for the prompts. A template is a text with
    {} for these words, or a function of them. A row of the head is the normalised mean of a class's normalised text
    embeddings, times the model's logit scale.
    """
    clip: Any = model
    is_open_clip = hasattr(clip, "visual") and hasattr(clip, "encode_text")
    is_transformers = hasattr(clip, "vision_model") and hasattr(clip, "get_text_features")
    if not (is_open_clip or is_transformers) or not hasattr(clip, "logit_scale"):
        raise InputError(
            f"got the type {type(model).__name__}: pass a CLIP model of open_clip or transformers, with both towers"
        )
    prompts = _write_prompts(classes, templates)

    embed = _embed_with_open_clip if is_open_clip else _embed_with_transformers
    with evaluating(model.modules()), torch.no_grad():
        means = [F.normalize(embed(clip, tokenizer, texts), dim=1).mean(0) for texts in prompts]
        rows = clip.logit_scale.exp() * F.normalize(torch.stack(means), dim=1)

    tower = clip.visual if is_open_clip else _ProjectedTower(clip)
    size = tower.image_size if is_open_clip else [clip.config.vision_config.image_size] * 2
    cfg = pretrained_cfg(tower if is_open_clip else clip) or {"input_size": size}
    classifier = ZeroShot(tower, rows, list(classes), cfg)
    classifier.training = model.training
    return classifier


def _write_prompts(classes: Any, templates: Any) -> list[list[str]]:
    """Returns the prompts of each class."""
    words = list(classes.values() if isinstance(classes, Mapping) else classes)
    if isinstance(classes, str) or len(words) < 2 or not all(isinstance(name, str) for name in [*classes, *words]):
        raise InputError('classes must be two or more names, as in ["cat", "dog"] or {"n02123045": "cat", ...}')
    listed = [templates] if isinstance(templates, str) or callable(templates) else list(templates)
    if not listed:
        raise InputError('templates is empty: pass one such as "a photo of a {}."')

    def fill(template: Template, word: str) -> str:
        return template(word) if callable(template) else template.replace("{c}", "{}").replace("{}", word)

    for template in listed:
        if fill(template, "cat") == fill(template, "dog"):
            raise InputError(f"the template {template!r} is the same for all classes: put {{}} where the name belongs")
    return [[fill(template, word) for template in listed] for word in words]


def _embed_with_open_clip(model: Any, tokenizer: Callable[..., Any], texts: list[str]) -> Tensor:
    return model.encode_text(tokenizer(texts).to(model.logit_scale.device))


def _embed_with_transformers(model: Any, tokenizer: Callable[..., Any], texts: list[str]) -> Tensor:
    length = model.config.text_config.max_position_embeddings  # SigLIP pools the last position
    tokens = tokenizer(text=texts, padding="max_length", max_length=length, truncation=True, return_tensors="pt")
    output = model.get_text_features(**tokens.to(model.device))
    return output if isinstance(output, Tensor) else output.pooler_output
