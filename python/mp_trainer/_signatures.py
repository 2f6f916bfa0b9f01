"""Inspects the functions of users."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from typing import Any


def read_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Unlike inspect.signature, accepts annotations whose names are imported only for a type checker."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)
