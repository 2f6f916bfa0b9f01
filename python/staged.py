"""Hatchling's part of the wheel: what backend.py staged, for this kind of machine."""

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

STAGED = "build/wheel/mp_trainer"


class Staged(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        build_data["pure_python"] = False
        build_data["tag"] = "py3-none-linux_x86_64"  # auditwheel knows the older systems that it also runs on
        build_data["force_include"][STAGED] = "mp_trainer"
