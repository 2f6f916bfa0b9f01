"""mp trains image classifiers on one machine or on many. This package has its program and a Python interface:

    run = mp_trainer.train("photos", "facebook/dinov2-small")
    net = mp_trainer.load(run, pixels=True)
    x_adv = mp_trainer.perturb(net, x, y, eps=8 / 255)

export writes a PyTorch module as a file for `mp train --model`. A training method is a function of a Shard, written
with ce, kl and pgd; train takes it as training_method, and export_method writes it as a file.
"""

import sys
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

from ._process import Error
from .api import attack, evaluate, load, mistakes, predict, train
from .launch import main, program
from .robustness import benchmark, perturb
from .stored import history, results
from .tables import table

if TYPE_CHECKING:
    from .export import export  # noqa: TC004 - _Package imports it when it is used
    from .method import MethodState, Shard, ce, kl, pgd  # noqa: TC004
    from .methodexport import export_method  # noqa: TC004
    from .zeroshot import zero_shot  # noqa: TC004

__all__ = [
    "Error",
    "MethodState",
    "Shard",
    "attack",
    "benchmark",
    "ce",
    "evaluate",
    "export",
    "export_method",
    "history",
    "kl",
    "load",
    "main",
    "mistakes",
    "perturb",
    "pgd",
    "predict",
    "program",
    "results",
    "table",
    "train",
    "zero_shot",
]

_NEEDS_TORCH = {"export_method": ".methodexport", "zero_shot": ".zeroshot"} | dict.fromkeys(
    ("MethodState", "Shard", "ce", "kl", "pgd"), ".method"
)


class _Package(ModuleType):
    """Imports PyTorch when a network is exported, and not to start the program."""

    def __getattr__(self, name: str) -> Any:
        if name not in _NEEDS_TORCH:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_NEEDS_TORCH[name], __name__), name)

    def __dir__(self) -> list[str]:
        return [*__all__, *(name for name in vars(self) if name.startswith("__"))]

    @property
    def export(self) -> Any:
        return import_module(".export", __name__).export

    @export.setter
    def export(self, module: ModuleType) -> None:
        """Python puts the module of this name here when it is imported: the function stays."""


sys.modules[__name__].__class__ = _Package
