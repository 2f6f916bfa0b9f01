"""The rules for the files that mp_trainer writes for its callers, as those of internal/outputs in Go."""

import contextlib
import json
import os
import secrets
import stat
from collections.abc import Callable, Iterable, Iterator
from typing import BinaryIO

from ._export.graph import METADATA, ExportError

_MAX_HEADER_BYTES = 100 << 20  # the limit of safetensors


def is_network(file: BinaryIO) -> bool:
    """Whether export wrote the file. A model from `mp export` also has mp.meta."""
    length = int.from_bytes(file.read(8), "little")
    if length > _MAX_HEADER_BYTES:
        return False
    try:
        metadata = json.loads(file.read(length))["__metadata__"]
        return METADATA in metadata and "mp.meta" not in metadata
    except (ValueError, KeyError, TypeError):
        return False


def is_method(file: BinaryIO) -> bool:
    """Whether export_method wrote the file."""
    try:
        described = json.load(file)
    except ValueError:
        return False
    return isinstance(described, dict) and {"version", "name", "hyperparameters", "values"} <= described.keys()


def check_output(path: str, kind: str, is_kind: Callable[[BinaryIO], bool]) -> None:
    """Raises ExportError if writing to path would destroy a file of another kind."""
    if not os.path.isfile(path) or os.path.getsize(path) == 0:
        return
    with contextlib.suppress(PermissionError), open(path, "rb") as file:
        if is_kind(file):
            return
    raise ExportError(f"{path} is not {kind}, and would be overwritten: choose another name, or delete that file first")


def _keep_access(path: str, replaced: os.stat_result) -> None:
    """Gives path the mode, group and owner of the file that it replaces, as perm.KeepAccess does in Go."""
    mode = replaced.st_mode & 0o777 | stat.S_IWUSR
    try:
        os.chown(path, -1, replaced.st_gid)
    except OSError:  # another group gets no more access than all users
        mode = mode & ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3
    os.chmod(path, mode)
    with contextlib.suppress(PermissionError):  # only root may
        os.chown(path, replaced.st_uid, -1)


@contextlib.contextmanager
def replacing(path: str) -> Iterator[str]:
    """Yields a new name with the extension of path, and renames that file to path unless the block raises.

    A symbolic link is followed, and an existing file's permissions are kept.
    """
    target = os.path.realpath(path)
    unfinished = os.path.join(os.path.dirname(target), f".writing-{secrets.token_hex(8)}{os.path.splitext(path)[1]}")
    try:
        open(unfinished, "xb").close()
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from None
    try:
        with contextlib.suppress(OSError):  # there is no file yet, or the file system has no permissions
            _keep_access(unfinished, os.stat(target))
        yield unfinished
        os.replace(unfinished, target)
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.remove(unfinished)


def write_output(path: str, parts: Iterable[bytes | memoryview]) -> None:
    """Replaces a file atomically, or writes into a pipe or a device."""
    is_stream = os.path.exists(path) and not os.path.isfile(path)
    with contextlib.nullcontext(path) if is_stream else replacing(path) as name, open(name, "wb") as file:
        file.writelines(parts)
