"""Turns Python objects into the files that mp's commands read."""

from __future__ import annotations

import contextlib
import io
import itertools
import json
import os
import pathlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, SupportsFloat

if TYPE_CHECKING:
    from PIL import Image

_ORIENTATION_TAG = 0x0112
_PNG_MODES = ("1", "L", "LA", "P", "RGB", "RGBA", "I;16", "I;16B")
_SAMPLED_FILES = 32


def is_path(value: object) -> bool:
    return isinstance(value, (str, os.PathLike))


def is_pillow(value: object) -> bool:
    return hasattr(value, "getexif")


def make_absolute(value: Any) -> Any:
    """Returns a local path in a form that survives os.chdir. Other values, such as a cluster's paths, are unchanged."""
    return os.path.abspath(value) if is_path(value) and os.path.exists(value) else value


def find_runs(options: Mapping[str, Any]) -> pathlib.Path:
    """Returns the folder of the runs for a command's options."""
    return pathlib.Path(options.get("runs") or os.environ.get("MP_RUNS") or "runs")


class ImageArguments:
    """Paths and Pillow images as arguments of a command. The images are stored losslessly below folder."""

    def __init__(
        self, images: Iterable[str | os.PathLike[str] | Image.Image], folder: pathlib.Path, *, keeps_exif: bool = True
    ) -> None:
        self._keeps_exif = keeps_exif
        self.paths: list[str | os.PathLike[str]] = []
        self._names: dict[str, str] = {}  # from mp's name for a stored image to the caller's
        self.errors: dict[str, str] = {}  # of the Pillow images that are unreadable, by temporary file
        count = 0
        for are_paths, group in itertools.groupby(enumerate(images), lambda item: is_path(item[1])):
            items: list[tuple[int, Any]] = list(group)
            if are_paths:
                self.paths += [path for _, path in items]
            else:
                self._store(items, folder / f"{folder.name}-{items[0][0]}")
            count += len(items)
        self.has_only_errors = 0 < count == len(self.errors)

    def restore_name(self, row: Any) -> Any:
        """Returns a prediction with the caller's name in place of the temporary file of a Pillow image."""
        name = self._names.get(row["image"])
        return row if name is None else row | {"image": name, "path": name}

    def _store(self, images: list[tuple[int, Image.Image]], folder: pathlib.Path) -> None:
        folder.mkdir()
        for index, image in images:
            if not is_pillow(image):
                raise TypeError(
                    f"image {index} has the type {type(image).__name__}: "
                    "pass either paths and Pillow images, or only arrays"
                )
            name = os.fsdecode(getattr(image, "filename", "") or f"<image {index}>")
            file = f"{index:010}.png"
            key = f"{folder.name}/{file}"
            try:
                content = encode_png(image, keeps_exif=self._keeps_exif)
            except (OSError, ValueError) as error:  # Pillow decodes a file when its pixels are first used
                self.errors[key] = f"{name}: {error}"
                content = b"unreadable"  # keeps its position
            (folder / file).write_bytes(content)
            self._names[key] = name
        self.paths.append(folder)


def list_files_and_pillow_images(images: Any) -> tuple[Iterable[Any], Any]:
    """Returns the argument of predict as items for ImageArguments, or else as other data in memory."""

    def is_item(value: object) -> bool:
        return is_path(value) or is_pillow(value)

    if is_item(images):
        return [images], None
    if getattr(images, "ndim", 0) >= 2:
        from ._samples import is_single_image

        return [], images[None] if is_single_image(images) else images
    is_dataset = any(hasattr(images, name) for name in ("features", "batch_sampler", "keys")) and not hasattr(
        images, "dtype"
    )
    if is_dataset or not isinstance(images, Iterable):
        return [], images

    items = iter(images)
    first = list(itertools.islice(items, 1))
    if not first or is_item(first[0]):
        return itertools.chain(first, items), None
    return [], images if isinstance(images, Sequence) else itertools.chain(first, items)


def find_common_size(paths: Sequence[str | os.PathLike[str]]) -> int | None:
    """Returns the size of the first image files in paths, if Pillow finds them to be equal squares."""

    def list_files() -> Iterator[pathlib.Path]:
        for path in map(pathlib.Path, paths):
            yield from path.iterdir() if path.is_dir() else [path]

    sides: set[int] = set()
    with contextlib.suppress(ImportError, OSError):  # Pillow is optional, and the paths may be anything
        from PIL import Image

        for file in itertools.islice(list_files(), _SAMPLED_FILES):
            with Image.open(file) as image:
                sides.update(image.size)
        return sides.pop() if len(sides) == 1 else None
    return None


def encode_png(image: Image.Image, *, keeps_exif: bool) -> bytes:
    """With keeps_exif, the file has the image's orientation tag, by which mp may rotate it."""
    file = io.BytesIO()
    _convert_for_png(image).save(file, "PNG", compress_level=1, exif=_copy_orientation(image) if keeps_exif else b"")
    return file.getvalue()


def _convert_for_png(image: Image.Image) -> Image.Image:
    """Returns the image in a mode that PNG stores.

    Transparency and 16 bits are kept, for the model's own preprocessing.
    """
    image.load()
    if image.mode == "F":
        raise ValueError("floating-point pixels have no defined range: convert them to 8 or 16 bits")
    if image.mode in _PNG_MODES:
        return image
    if image.mode.startswith("I"):
        return image.convert("I").convert("I;16")
    return image.convert("RGBA" if image.mode in ("PA", "RGBa") else "RGB")


def _copy_orientation(image: Image.Image) -> Image.Exif:
    """Returns Exif data with only the image's orientation, so that --orientation applies as it does to a file."""
    from PIL import Image

    exif = Image.Exif()
    orientation = image.getexif().get(_ORIENTATION_TAG, 1)
    exif[_ORIENTATION_TAG] = int(orientation) if orientation in range(1, 9) else 1
    return exif


def write_class_weights(weights: Mapping[Any, SupportsFloat], path: pathlib.Path) -> pathlib.Path:
    """Writes weights by class name or index as a file for --class-weights, and returns its path."""
    by_name = {str(name): float(weight) for name, weight in weights.items()}
    if len(by_name) < len(weights):
        raise ValueError("class_weights has the same class as a number and as a string")
    path.write_text(json.dumps(by_name, allow_nan=False))
    return path
