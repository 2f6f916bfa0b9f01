"""Finds the input of a module's head, for s.features in a function that runs eagerly."""

from collections.abc import Callable, Sequence
from typing import Any

from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils.weak import WeakIdKeyDictionary

NOT_LOGITS = "s.features takes the unchanged result of s.net, s.teacher or s.ema, as in s.features(s.net(x))"

_FEATURE_AXES = {"linear": -1, "conv2d": 1}
_AFTER_HIDDEN_LAYER = ("matmul", "layer_norm", "rms_norm", "batch_norm", "group_norm", "gelu", "silu", "tanh")


class _LastLayer(TorchFunctionMode):
    """Keeps the input of the last linear layer or convolution, unless what follows shows that it is no head.

    Unlike a hook, it also sees those of a loaded network.
    """

    features: Tensor | None = None  # with the features in dimension 1

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        name = getattr(func, "__name__", "").partition(".")[0].strip("_")
        if name in _FEATURE_AXES and args and args[0].dim() > 1:
            self.features = args[0].movedim(_FEATURE_AXES[name], 1)
        elif name in _AFTER_HIDDEN_LAYER:
            self.features = None
        return func(*args, **(kwargs or {}))


class FeatureRecorder:
    """Keeps the features of each network call for as long as its logits exist."""

    def __init__(self) -> None:
        self._by_logits = WeakIdKeyDictionary()

    def record(self, forward: Callable[[], Tensor]) -> Tensor:
        """Returns the logits of forward."""
        layer = _LastLayer()
        with layer:
            logits = forward()
        self._by_logits[logits] = layer.features
        return logits

    def find(self, logits: Tensor) -> Tensor:
        """Returns the features [M D] of a result of record, averaged over any positions.

        Those of a network without a head are its output.
        """
        if not isinstance(logits, Tensor) or logits not in self._by_logits:
            raise ValueError(NOT_LOGITS)
        features = self._by_logits[logits]
        if features is None:
            return logits
        return features.unsqueeze(-1).flatten(2).mean(2).to(logits.dtype)
