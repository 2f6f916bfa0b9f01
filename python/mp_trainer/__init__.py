"""mp trains image classifiers on one machine or on many. This package has its program and a Python interface:

    run = mp_trainer.train("photos", "facebook/dinov2-small")
    net = mp_trainer.load(run)

export writes a PyTorch module as a file for `mp train --model`.
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

from .api import Error, attack, evaluate, load, predict, train
from .launch import main, program

if TYPE_CHECKING:
    from .export import export  # noqa: TC004 - _Package imports it when it is used

__all__ = ["Error", "attack", "evaluate", "export", "load", "main", "predict", "program", "train"]


class _Package(ModuleType):
    """Imports PyTorch when a network is exported, and not to start the program."""

    @property
    def export(self) -> Any:
        return import_module(".export", __name__).export

    @export.setter
    def export(self, module: ModuleType) -> None:
        """Python puts the module of this name here when it is imported: the function stays."""


sys.modules[__name__].__class__ = _Package
