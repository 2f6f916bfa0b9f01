"""Streams images in memory to a folder that mp opens as a dataset.

Arrays become .npy files, with bytes as long as these are exact. Pillow images may differ in size, and become PNG files
in a tar archive, which keeps their order.
"""

from __future__ import annotations

import array
import contextlib
import hashlib
import io
import itertools
import json
import pathlib
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, BinaryIO

import numpy as np

from ._process import InputError
from ._samples import IDENTITY, NO_LABEL, Normalization, Samples, is_array, to_numpy
from .inputs import encode_png, is_pillow

_HEADER_BYTES = 128  # of an .npy file; it is written last
_MAX_CLASSES = 100_000  # mp's limit
_REMEDY = (
    "pass pixel values from 0 to 1: divide bytes by 255, and remove any normalisation from the data, "
    "which leaves it to the model or to mean= and std="
)


@dataclass
class Stored:
    """A dataset in a folder."""

    folder: pathlib.Path
    shapes: set[tuple[int, int]] = field(default_factory=set)  # the heights and widths of the images
    val_shape: tuple[int, int] | None = None  # that of validation arrays, if it differs
    channels: int = 1
    count: int = 0
    max_label: int = NO_LABEL
    unlabeled: dict[str, int] = field(default_factory=dict)  # by split, the first image without a label
    with_labels: set[str] = field(default_factory=set)  # the splits that were given labels, even if all are NO_LABEL
    names: list[str] | None = None  # the dataset's own
    written_names: list[str] = field(default_factory=list)
    # What turns pixel values into the floating-point tensors that were given, or None for other images.
    normalization: Normalization | None = None

    @property
    def classes(self) -> int:
        """The number of classes that the labels need. A dataset has at least two."""
        return max(self.max_label + 1, 2)

    @property
    def size(self) -> int | None:
        """The size of the images, if all are equal squares."""
        sides = set(itertools.chain(*self.shapes))
        return sides.pop() if len(sides) == 1 else None

    def name_classes(self, names: list[str] | None) -> None:
        """Writes the class names. The default is the labels' numbers."""
        names = names or []
        padded = names + [""] * (self.classes - len(names))
        names = [" ".join(name.split()) or str(i) for i, name in enumerate(padded)]
        if len(set(names)) < len(names):  # ImageNet has two cranes
            names = [name if names.index(name) == i else f"{name} ({i})" for i, name in enumerate(names)]
        self.written_names = names
        if any(self.folder.glob("*.tar")):
            (self.folder / "mp-classes.json").write_text(json.dumps(names))  # see data/container/shards.go
        else:
            np.save(self.folder / "class_names.npy", np.array(names))

    def detach_validation(self) -> Stored:
        """Moves the validation arrays to a dataset of their own, since the arrays of one dataset have one shape."""
        folder = self.folder.with_name("val")
        folder.mkdir(mode=0o700)
        for kind in "xy":
            (self.folder / f"{kind}_val.npy").rename(folder / f"{kind}_train.npy")
        detached = Stored(folder, count=len(np.load(folder / "y_train.npy")), max_label=self.max_label)
        detached.name_classes(self.written_names)
        self.count -= detached.count
        return detached

    def hash_files(self) -> str:
        digest = hashlib.sha256()
        for path in sorted(self.folder.iterdir()):
            digest.update(f"{path.name} {path.stat().st_size}\n".encode())
            with open(path, "rb") as file:
                while block := file.read(1 << 20):
                    digest.update(block)
        return digest.hexdigest()[:16]


def store_splits(splits: Mapping[str, Samples], folder: pathlib.Path, *, is_strict: bool, keeps_exif: bool) -> Stored:
    """Writes the splits to an existing folder.

    A final Normalize of a dataset is undone. With is_strict it is refused, like values that float32 would round.
    keeps_exif is that of encode_png.
    """
    stored = Stored(folder)
    arrays: list[_ArrayFile] = []
    kinds = set()
    with contextlib.ExitStack() as stack:
        for split, samples in splits.items():
            pairs = iter(samples)
            first = next(pairs, None)
            if first is None:
                raise InputError("the data has no images")
            if is_strict and samples.normalization:
                raise InputError(
                    "the dataset's transform ends with Normalize, but the attack needs pixel values from 0 to 1: "
                    "remove Normalize from the dataset, which leaves it to the model or to mean= and std="
                )
            pairs = _count_samples(itertools.chain([first], pairs), stored, split)
            kinds.add(is_pillow(first[0]))
            if len(kinds) > 1:
                raise InputError("one split has Pillow images and another has arrays: give both the same transform")

            if is_pillow(first[0]):
                _write_archive(pairs, folder / f"{split}-000000.tar", stored, keeps_exif)
            else:
                arrays.append(_ArrayFile(stack.enter_context(open(folder / f"x_{split}.npy", "w+b"))))
                converter = _Converter(stored, split, samples.normalization, is_strict)
                _write_arrays(pairs, converter, arrays[-1], folder / f"y_{split}.npy")
            stored.names = _merge_names(stored.names, samples.classes, split)
            if samples.has_labels:
                stored.with_labels.add(split)

        has_floats = any(file.dtype == np.float32 for file in arrays)
        for file in arrays:
            file.finish(has_floats)
    if stored.names and len(stored.names) <= stored.max_label:
        stored.names = None
    stored.name_classes(stored.names)
    return stored


def _merge_names(earlier: list[str] | None, names: list[str] | None, split: str) -> list[str] | None:
    """Returns the class names of all splits so far. The splits must number their classes alike."""
    if not earlier or not names:
        return earlier or names
    labels = {name: label for label, name in enumerate(earlier)}
    for label, name in enumerate(names):
        if name in labels and earlier[label : label + 1] != [name]:
            raise InputError(
                f"class {name} has label {label} in split {split}, but {labels[name]} in another split: "
                "renumber the labels, or pass paths, whose classes are matched by name"
            )
    return earlier


def _count_samples(pairs: Iterator[tuple[Any, int]], stored: Stored, split: str) -> Iterator[tuple[Any, int]]:
    for index, (image, label) in enumerate(pairs):
        if label >= _MAX_CLASSES:
            raise InputError(f"image {index} has the label {label}: a label must be a class index below {_MAX_CLASSES}")
        stored.count += 1
        if label == NO_LABEL:
            stored.unlabeled.setdefault(split, index)
        stored.max_label = max(stored.max_label, label)
        yield image, label


def _write_archive(pairs: Iterator[tuple[Any, int]], path: pathlib.Path, stored: Stored, keeps_exif: bool) -> None:
    with tarfile.open(path, "w") as archive:
        for index, (image, label) in enumerate(pairs):
            if not is_pillow(image):
                raise InputError(f"image {index} has the type {type(image).__name__}, but the first is a Pillow image")
            try:
                members = {"png": encode_png(image, keeps_exif=keeps_exif), "cls": str(label).encode()}
            except (OSError, ValueError) as error:
                raise InputError(f"image {index} cannot be read: {error}") from None
            stored.shapes.add((image.height, image.width))
            stored.channels = max(stored.channels, 1 if image.mode in ("1", "L", "LA", "I", "I;16") else 3)
            for extension, content in members.items():
                member = tarfile.TarInfo(f"{index:09}.{extension}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))


def _write_arrays(
    pairs: Iterator[tuple[Any, int]], converter: _Converter, images: _ArrayFile, labels_path: pathlib.Path
) -> None:
    labels = array.array("q")
    for index, (image, label) in enumerate(pairs):
        images.append(converter.convert(image, index))
        labels.append(label)
    if max(labels) != NO_LABEL:
        np.save(labels_path, np.frombuffer(labels, np.int64))


def move_channels_first(image: np.ndarray) -> np.ndarray | None:
    """Returns a view [C H W] of an image [H W], [C H W] or [H W C], or None for any other shape."""
    if image.ndim == 2:
        return image[None]
    if image.ndim != 3:
        return None
    if image.shape[0] in (1, 3):
        return image
    return image.transpose(2, 0, 1) if image.shape[2] in (1, 3) else None


class _Converter:
    """Converts images to [C H W], as bytes if that is exact, and otherwise as float32 from 0 to 1."""

    def __init__(self, stored: Stored, split: str, normalization: Normalization | None, is_strict: bool) -> None:
        self._stored = stored
        self._split = split
        self._normalization = normalization
        self._is_strict = is_strict

    def convert(self, image: Any, index: int) -> np.ndarray:
        values = to_numpy(image) if is_array(image) or isinstance(image, list) else None
        if values is None or values.dtype.kind not in "iuf":
            kind = f"type {type(image).__name__}" if values is None else f"dtype {values.dtype}"
            raise InputError(f"image {index} has the {kind}: pass tensors or arrays of numbers, or Pillow images")
        if values.ndim == 1:
            raise InputError(
                f"image {index} is a vector of {len(values)} values: reshape flattened images to [N C H W], "
                "and flatten them in the model"
            )
        pixels = move_channels_first(values)
        if pixels is None:
            raise InputError(
                f"image {index} has the shape {list(values.shape)}: "
                "pass images [C H W] or [H W C] with 1 or 3 channels, or a batch of them"
            )
        self._check_shape(pixels.shape, index)

        if pixels.dtype.kind == "f":
            return self._convert_floats(pixels, index)
        if pixels.min() < 0 or pixels.max() > 255:
            raise InputError(f"image {index} has integers from {pixels.min()} to {pixels.max()}: {_REMEDY}")
        return pixels.astype(np.uint8)

    def _check_shape(self, shape: tuple[int, ...], index: int) -> None:
        stored = self._stored
        if not stored.shapes:
            stored.channels = shape[0]
            stored.shapes.add((shape[1], shape[2]))
        size = min(stored.shapes)
        if self._split == "val":
            if index == 0 and shape[1:] != size:
                stored.val_shape = shape[1], shape[2]
            size = stored.val_shape or size

        expected = (stored.channels, *size)
        if shape != expected and index == 0:
            raise InputError(
                f"the images of split {self._split} have the shape {list(shape)}, but those of another have "
                f"{list(expected)}: resize them in the transform, or pass Pillow images, which may have any size"
            )
        if shape != expected:
            raise InputError(
                f"image {index} has the shape {list(shape)}, but the first has {list(expected)}: "
                "resize them in the transform, or pass Pillow images"
            )

    def _convert_floats(self, pixels: np.ndarray, index: int) -> np.ndarray:
        self._stored.normalization = self._stored.normalization or self._normalization or IDENTITY
        if self._normalization:
            pixels = _undo_normalization(pixels, self._normalization)
        if not (pixels.min() >= 0 and pixels.max() <= 1):  # also for NaN
            raise InputError(f"image {index} has values from {pixels.min():.9g} to {pixels.max():.9g}: {_REMEDY}")

        single = pixels.astype(np.float32)
        levels = np.rint(single * 255)
        if np.array_equal(levels / 255, single):
            return levels.astype(np.uint8)
        if self._is_strict and not np.array_equal(single, pixels):
            raise InputError(
                f"image {index} has {pixels.dtype} values, which mp would round to float32: "
                "convert them yourself, as with x.float()"
            )
        return single


def _undo_normalization(tensor: np.ndarray, normalization: Normalization) -> np.ndarray:
    """Returns pixel values, without the rounding errors that would move them off their 8-bit levels."""
    mean, std = (np.array(values).reshape(-1, 1, 1) for values in normalization)
    pixels = tensor * std + mean
    nearest = np.rint(pixels * 255) / 255
    return np.where(np.abs(pixels - nearest) < 1e-6, nearest, pixels)


class _ArrayFile:
    """An .npy file that grows by one image at a time."""

    def __init__(self, file: BinaryIO) -> None:
        self.dtype: type[np.generic] = np.uint8
        self._file = file
        self._count = 0
        self._shape: tuple[int, ...] = ()
        file.seek(_HEADER_BYTES)

    def append(self, image: np.ndarray) -> None:
        if image.dtype == np.float32:
            self._widen()
        elif self.dtype == np.float32:
            image = image / np.float32(255)
        self._file.write(image.tobytes())
        self._shape = image.shape
        self._count += 1

    def finish(self, as_floats: bool) -> None:
        if as_floats:
            self._widen()
        header = {"descr": np.dtype(self.dtype).str, "fortran_order": False, "shape": (self._count, *self._shape)}
        start = b"\x93NUMPY\x01\x00" + (_HEADER_BYTES - 10).to_bytes(2, "little")
        self._file.seek(0)
        self._file.write((start + repr(header).encode()).ljust(_HEADER_BYTES - 1) + b"\n")

    def _widen(self) -> None:
        """Converts the bytes so far to float32, in place and therefore from the last image."""
        if self.dtype == np.float32:
            return
        self.dtype = np.float32
        size = int(np.prod(self._shape))
        for index in reversed(range(self._count)):
            self._file.seek(_HEADER_BYTES + index * size)
            levels = np.frombuffer(self._file.read(size), np.uint8)
            self._file.seek(_HEADER_BYTES + 4 * index * size)
            self._file.write((levels / np.float32(255)).tobytes())
        self._file.seek(_HEADER_BYTES + 4 * self._count * size)
