"""Shows what a command prints: warnings as Python's warnings, and progress as one line."""

import functools
import os
import re
import sys
import traceback
import warnings
from collections.abc import Callable

from ._hints import translate_message

_PACKAGE = os.path.dirname(os.path.abspath(__file__)) + os.sep
_WARNING = re.compile(r"(?:\d\d:\d\d:\d\d  )?(?:warning: |warn: )+(.*)")  # the second form is that of a log
_PROGRESS = "progress: "  # see progressbar.Relay in Go


class ExplainedError(Exception):
    """An error with a complete message, which a traceback through this package would only obscure."""


def shorten_tracebacks[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Makes the traceback of an ExplainedError end at the call of function."""

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # for IPython and pytest
        try:
            return function(*args, **kwargs)
        except ExplainedError as error:
            raise error.with_traceback(None) from None

    return call


def warn(text: str) -> None:
    """Issues a warning at the line that called this package.

    Unlike with warnings.warn, a later call repeats it by default, because it then concerns another result.
    """
    frame = sys._getframe()
    for inner, _ in traceback.walk_stack(frame):
        if inner.f_back and inner.f_code.co_filename.startswith(_PACKAGE):
            frame = inner.f_back
    module = frame.f_globals.get("__name__", "<unknown>")
    warnings.warn_explicit(text, UserWarning, frame.f_code.co_filename, frame.f_lineno, module)


def is_interactive() -> bool:
    """Whether standard output can overwrite a line: in a terminal or a notebook, but not in a log."""
    return "ipykernel" in sys.modules or sys.stdout is not None and sys.stdout.isatty()


class Display:
    """The output of one command."""

    def __init__(self, *, quiet: bool, scratch: str) -> None:
        self._quiet = quiet
        self._temporary = re.compile(re.escape(scratch) + r"/(\d+/)?") if scratch else None
        self._warned: set[str] = set()
        self._bar_width = 0
        self._in_hints = False

    def shorten_paths(self, text: str) -> str:
        """Removes the temporary folder from the names of modules and data."""
        return self._temporary.sub("", text) if self._temporary else text

    def show(self, line: str) -> None:
        """Shows a line of standard error."""
        line = self.shorten_paths(line.removesuffix("\n"))
        if warning := _WARNING.fullmatch(line):
            self.warn(warning[1])
        elif self._quiet:
            return
        elif line.startswith(_PROGRESS):
            self._draw_bar(line.removeprefix(_PROGRESS))
        else:
            self._print(translate_message(line))

    def warn(self, text: str) -> None:
        """Issues a warning of mp, unless this command already has."""
        if text not in self._warned:
            self._warned.add(text)
            self.clear_bar()
            warn(translate_message(self.shorten_paths(text)))

    def clear_bar(self) -> None:
        if self._bar_width:
            print("\r" + " " * self._bar_width, end="\r", flush=True)
            self._bar_width = 0

    def _draw_bar(self, bar: str) -> None:
        if not bar:
            self.clear_bar()
            return
        print("\r" + bar.ljust(self._bar_width), end="", flush=True)
        self._bar_width = len(bar)

    def _print(self, line: str) -> None:
        self._in_hints = line.startswith("Next:") or self._in_hints and line.startswith(" ")
        has_no_function = self._in_hints and line.lstrip().startswith("mp ")
        if not has_no_function:
            self.clear_bar()
            print(line, flush=True)
