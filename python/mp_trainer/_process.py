"""Runs one command of mp, and returns its JSON result."""

import collections
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from ._display import Display, ExplainedError, is_interactive
from ._hints import translate_error
from .launch import program
from .resulttypes import Path

BAD_INPUT = 64  # mp's exit status
_MAX_ARGUMENTS = 16  # more paths might exceed the length of a command line
# one flag for each item of a list, because an item may contain commas
_REPEATED = ("checkpoint", "extra_data", "filter", "job")


class Error(RuntimeError, ExplainedError):
    """A command failed with this message.

    exit_code is 64 for bad input, 85 for a run that was stopped and can be resumed, and otherwise 1.
    """

    __module__ = "mp_trainer"

    def __init__(self, message: str, exit_code: int = 1) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class InputError(Error, ValueError):
    """An argument cannot be used."""

    def __init__(self, message: str) -> None:
        super().__init__(message, BAD_INPUT)


@contextlib.contextmanager
def start_program(
    words: Sequence[str], environment: Mapping[str, str], scratch: str, **streams: Any
) -> Iterator[subprocess.Popen[str]]:
    """Starts mp. It stops as after SIGTERM when the block ends, or when this process is killed, and in that case also
    removes scratch. See cmd/caller.go.
    """
    followed, held = os.pipe()
    caller = {"MPTRAINER_PYTHON": sys.executable, "MPTRAINER_CALLER": str(followed), "MPTRAINER_SCRATCH": scratch}
    try:
        # In its own session mp gets only the signals that are sent here: a second one would stop it before it has
        # saved.
        process = subprocess.Popen(
            [program(), *words],
            env={**environment, **caller},
            pass_fds=[followed],
            start_new_session=True,
            text=True,
            errors="replace",
            **streams,
        )
        try:
            yield process
        finally:
            process.terminate()
            if process.stderr:
                process.stderr.close()
            process.wait()
    finally:
        os.close(followed)
        os.close(held)


def is_quiet(options: Mapping[str, Any]) -> bool:
    quiet = options.get("quiet")
    return str(os.environ.get("MP_QUIET") if quiet is None else quiet).lower() in ("1", "t", "true")


def run_command(
    command: str,
    arguments: Sequence[Path],
    options: Mapping[str, Any],
    *,
    scratch: str = "",
    is_usable: Callable[[Any], bool] | None = None,
) -> Any:
    """Runs a command, shows its output and warnings, and returns its result.

    is_usable accepts a result that the command printed before it reported bad input.
    """
    display = Display(quiet=is_quiet(options), scratch=scratch)
    words = [*command.split(), "--json"]
    for name, value in {**options, "quiet": False}.items():  # --quiet would also hide some warnings
        words += [f"--{name.replace('_', '-')}={text}" for text in _format_option(name, value)]
    environment = {**os.environ, "MPTRAINER_BAR": "1" if is_interactive() else ""}

    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as listing:
        if command == "predict" and len(arguments) > _MAX_ARGUMENTS:
            listing.writelines(os.fsencode(path) + b"\0" for path in arguments)
            listing.seek(0)
            arguments = ["-"]
        words += ["--", *map(_format_value, arguments)]
        with start_program(words, environment, scratch, stdin=listing, stdout=out, stderr=subprocess.PIPE) as process:
            message = _follow_output(process, f"mp {command}: ", display)
        out.seek(0)
        text = out.read()

    if not process.returncode:
        result = json.loads(text)
        for warning in _list_warnings(result):
            display.warn(warning)
        return result
    if process.returncode == BAD_INPUT and text and is_usable and is_usable(partial := json.loads(text)):
        return partial
    raise Error(message or f"mp {command} exited with status {process.returncode}", process.returncode)


def _follow_output(process: subprocess.Popen[str], prefix: str, display: Display) -> str:
    """Shows the output until the process exits, and returns its error message, which starts with prefix.

    A KeyboardInterrupt is passed on to the process, and raised once that has saved its work.
    """
    lines: collections.deque[str] = collections.deque(maxlen=100)
    interrupted = None
    while process.returncode is None:
        try:
            for line in process.stderr or ():
                if lines or line.startswith((prefix, "panic: ", "fatal error: ")):
                    lines.append(line)
                else:
                    display.show(line)
            process.wait()
        except KeyboardInterrupt as error:
            interrupted = error
            process.send_signal(signal.SIGINT)
    display.clear_bar()

    message = translate_error(display.shorten_paths("".join(lines).strip()))
    if message and (interrupted or not process.returncode):
        print(message)
    if interrupted:
        raise interrupted
    return message


def _list_warnings(result: Mapping[str, Any]) -> Iterator[str]:
    """Yields the warnings of attacks, which mp prints only without --json."""
    seen = set()
    for field in "rows", "curve":
        for row in result.get(field) or ():
            subject = " on ".join(filter(None, [row.get("label") or row.get("attack"), row.get("checkpoint")]))
            for text in row.get("warnings") or ():
                kind = (subject, text.partition(":")[0])
                if field == "rows" or kind not in seen:
                    yield f"{subject}: {text}" if subject else text
                seen.add(kind)


def _format_option(name: str, value: object) -> list[str]:
    """Returns the value of each occurrence of an option's flag."""
    # a scalar tensor is no list
    if isinstance(value, Iterable) and not isinstance(value, (str, Mapping)) and getattr(value, "ndim", None) != 0:
        items = [_format_value(item) for item in value]
        return items if name in _REPEATED and items else [",".join(items)]
    return [] if value is None else [_format_value(value)]


def _format_value(value: Any) -> str:
    if isinstance(value, Mapping) and "directory" in value:  # a Run
        value = value["directory"]
    if hasattr(value, "detach"):  # a scalar tensor
        value = value.detach().cpu().numpy()
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    return str(value).lower() if isinstance(value, bool) else str(value)
