"""mp trains image classifiers on one machine or on many. This package brings its program:

    subprocess.run([mp_trainer.program(), "train", "images"])

and what makes a network written in PyTorch a file for it:

    mp_trainer.export(MyNet(classes=5), "mynet.safetensors")
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

from .launch import main, program

if TYPE_CHECKING:
    from .export import export  # noqa: TC004 - _Package imports it when it is used

__all__ = ["export", "main", "program"]


class _Package(ModuleType):
    """Imports PyTorch when a network is exported, and not to start the program."""

    @property
    def export(self) -> Any:
        return import_module(".export", __name__).export

    @export.setter
    def export(self, module: ModuleType) -> None:
        """Python puts the module of this name here when it is imported: the function stays."""


sys.modules[__name__].__class__ = _Package
