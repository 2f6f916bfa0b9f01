"""Prepares a user's module for tracing: one tensor of logits, a classifier head, and the layers that the user froze."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch import nn

from ._export.graph import ExportError
from ._signatures import read_signature
from .headless import restore_head


class Classifier(nn.Module):
    """Returns a network's logits, also from a tuple that starts with them or the output object of transformers.

    Names in its state_dict start with "net.", except the added head's. With is_inference, it stays in eval mode.
    is_encoder means that the output is an embedding, even if a linear layer computes it.
    """

    def __init__(self, net: nn.Module, *, is_inference: bool = False, is_encoder: bool = False) -> None:
        super().__init__()
        self.net = net
        self.is_inference = is_inference
        self.classifier: nn.Module = nn.Identity()
        self.has_auxiliary_outputs = False
        self._has_placeholder = False
        self._is_encoder = is_encoder or type(net).__module__.startswith("open_clip.")
        self._options = (
            {"interpolate_pos_encoding": True}
            if "interpolate_pos_encoding" in read_signature(net.forward).parameters
            else {}
        )
        self._in_eval = [m for m in net.modules() if not m.training] if net.training else []

    def forward(self, images: torch.Tensor) -> Any:
        out = self.net(images.clone(), **self._options)  # it may normalise them in place
        if isinstance(out, Mapping) and "logits" in out:
            out = out["logits"]
        elif isinstance(out, Mapping) and "last_hidden_state" in out:
            self._is_encoder = True
            pooled = [out[key].flatten(1) for key in ("image_embeds", "pooler_output") if key in out]
            out = pooled[0] if pooled else out["last_hidden_state"][:, 0]
        if isinstance(out, (tuple, list)):
            self.has_auxiliary_outputs |= self.training and any(other is not None for other in out[1:])
            self._refuse_features_first(out)
            out = out[0]
        if isinstance(out, torch.Tensor) and out.shape[2:] == (1, 1):
            out = out.flatten(1)
        return self.classifier(out)

    def _refuse_features_first(self, outputs: Sequence[object]) -> None:
        """Raises an error if a linear layer maps the width of the first output to that of a later one."""
        first, *later = (t.shape[1] if isinstance(t, torch.Tensor) and t.dim() == 2 else 0 for t in outputs)
        for layer in self.net.modules():
            reads_first = isinstance(layer, nn.Linear) and layer.in_features == first
            if reads_first and layer.out_features in set(later) - {first}:
                raise ExportError(
                    f"{type(self.net).__name__} seems to return {first} features before its "
                    f"{layer.out_features} logits: return the logits first, or only them"
                )

    def train(self, mode: bool = True) -> Classifier:
        mode = mode and not self.is_inference
        super().train(mode)
        for m in self._in_eval:  # batch norms are frozen instead
            m.training = mode and isinstance(m, nn.modules.batchnorm._BatchNorm)
        return self

    def add_head(self, images: torch.Tensor, features: int) -> bool:
        """Gives a feature extractor a linear layer with one output, which mp replaces for the dataset's classes.

        Returns whether it was one.
        """
        with torch.random.fork_rng(devices=[]):
            torch.manual_seed(0)
            if self._is_encoder:
                self.classifier = nn.Linear(features, 1)
            elif not restore_head(self, images):
                return False
        self._has_placeholder = True
        return True

    def describe_outputs(self, outputs: int) -> dict[str, Any]:
        """The keys classes and output of mp.images, if they are known."""
        names = self._classes()
        described = {
            "classes": names if names and len(names) == outputs and not self._has_placeholder else None,
            "output": self._output(outputs),
        }
        return {key: value for key, value in described.items() if value}

    def _output(self, outputs: int) -> str | None:
        """What the network's outputs mean, as in mp.images. None stands for the logits of a softmax."""
        problem = getattr(getattr(self.net, "config", None), "problem_type", None)
        if self._has_placeholder:
            return "features"
        if problem == "regression":
            return "regression"
        return "sigmoid" if outputs == 1 or problem == "multi_label_classification" else None

    def find_frozen(self) -> set[str]:
        """The names of the parameters that require no gradient, of the buffers of modules with only such, and of batch
        norms in eval mode.
        """
        norms = [m for m in self._in_eval if isinstance(m, nn.modules.batchnorm._BatchNorm)]
        frozen: set[torch.Tensor] = {t for m in norms for t in (*m.parameters(), *m.buffers())}
        frozen |= {p for p in self.parameters() if not p.requires_grad}
        for m in self.modules():
            if (parameters := set(m.parameters())) and parameters <= frozen:
                frozen.update(m.buffers())
        return {name for name, t in (*self.named_parameters(), *self.named_buffers()) if t in frozen}

    def _classes(self) -> list[str] | None:
        """The class names that the network records."""
        labels = getattr(getattr(self.net, "config", None), "id2label", None)
        names = [labels[i] for i in sorted(labels)] if labels else getattr(self.net, "classes", None)
        if not isinstance(names, (list, tuple)) or not all(
            isinstance(n, str) and not n.startswith("LABEL_") for n in names
        ):
            return None
        return [n if names.index(n) == i else f"{n} ({i})" for i, n in enumerate(names)]  # ImageNet has two cranes
