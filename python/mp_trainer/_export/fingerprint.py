"""Identifies what a module computes in eval mode, far faster than an export.

The fingerprint covers the operations of a forward and a backward pass, with their arguments and every tensor that they
read. So it changes with the weights, also through .data, and with attributes, hooks, globals and redefined code.
"""

import hashlib
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves, tree_map_only

from ..adapt import Classifier
from .check import FixedNoise
from .copy import copy_module


class _Hasher(FixedNoise):
    def __init__(self) -> None:
        super().__init__()
        self.digest = hashlib.sha256()
        self._numbers: dict[int, int] = {}  # of the storages so far, by address
        self._kept: list[Tensor] = []  # so that no address is reused

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        described = tree_map_only(Tensor, self._describe_argument, (args, kwargs))
        self.digest.update(repr((str(func), described)).encode())
        out = super().__torch_dispatch__(func, types, args, kwargs)
        for result in tree_leaves(out):
            if isinstance(result, Tensor):
                self._number_storage(result)
        return out

    def _describe_argument(self, tensor: Tensor) -> str:
        storage = tensor.untyped_storage()
        if storage.data_ptr() not in self._numbers:
            self.digest.update(torch.empty(0, dtype=torch.uint8).set_(storage).numpy().data)
        return repr(
            (self._number_storage(tensor), tensor.dtype, tensor.shape, tensor.stride(), tensor.storage_offset())
        )

    def _number_storage(self, tensor: Tensor) -> int:
        self._kept.append(tensor)
        return self._numbers.setdefault(tensor.untyped_storage().data_ptr(), len(self._numbers))


def fingerprint_module(module: nn.Module, images: Tensor) -> str | None:
    """Returns None if the module fails for the images. It runs a copy."""
    with torch.inference_mode(False), torch.enable_grad(), torch.random.fork_rng(devices=[]):
        net = Classifier(copy_module(module)).eval().requires_grad_(False)
        images = images.clone().requires_grad_()
        try:
            with _Hasher() as hasher:
                logits = net(images)
                if logits.requires_grad:
                    torch.autograd.grad(logits.sum(), images, allow_unused=True)
            hasher.digest.update(repr((type(module).__name__, net.describe_outputs(logits.shape[1]))).encode())
        except Exception:  # noqa: BLE001 - the export explains it
            return None
    return hasher.digest.hexdigest()
