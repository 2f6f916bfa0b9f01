"""Inspects the functions of users."""

import inspect
import sys
from collections.abc import Callable
from typing import Any


def read_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Unlike inspect.signature, accepts annotations whose names are imported only for a type checker."""
    if sys.version_info < (3, 14):  # evaluates annotations when the function is defined, if at all
        return inspect.signature(function)

    from annotationlib import Format

    return inspect.signature(function, annotation_format=Format.FORWARDREF)
