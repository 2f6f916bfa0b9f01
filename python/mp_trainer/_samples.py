"""Reads tensors, arrays, Datasets, DataLoaders and Hugging Face datasets as a stream of images and labels."""

import hashlib
import pickle
import random
import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np

from ._display import warn
from ._loaders import are_balancing, find_weights, order_loader, warn_of_single_pass
from ._process import InputError
from .inputs import is_path, is_pillow

NO_LABEL = -1
_SPLITS = {"train": "train", "val": "val", "valid": "val", "validation": "val", "test": "test"}
_IMAGE_COLUMNS = ("image", "img", "pixel_values", "images", "x")
_LABEL_COLUMNS = ("label", "labels", "target", "y")
_NORMALIZING_STEPS = ("Normalize", "ImageClassification")  # the latter is torchvision's weights.transforms()
_STEPS_AFTER_NORMALIZE = ("ToPureTensor", "RandomErasing")
_PROBES_PER_CLASS = 16  # labels compared between a wrapper and its dataset; a rare class may be missed
_REREADS = 12  # a random flip is missed once in 2,048 times
_FORMS = "pass a path, a pair (images, labels), a Dataset of such pairs, or a Hugging Face dataset"

Normalization = tuple[list[float], list[float]]  # mean and std
IDENTITY: Normalization = ([0.0], [1.0])


def is_array(value: object) -> bool:
    return hasattr(value, "ndim") and hasattr(value, "dtype")


def to_numpy(value: Any) -> np.ndarray:
    if not hasattr(value, "detach"):
        return np.asarray(value)
    is_bfloat16 = str(value.dtype) == "torch.bfloat16"  # NumPy lacks it
    return (value.float() if is_bfloat16 else value).detach().cpu().numpy()


def is_single_image(value: Any) -> bool:
    """Whether an array is one image [H W], [C H W] or [H W C], and not a batch."""
    return value.ndim == 2 or value.ndim == 3 and (value.shape[0] in (1, 3) or value.shape[-1] in (1, 3))


def name_splits(data: Any, default: str) -> dict[str, Any]:
    """Returns the datasets of a dict such as a DatasetDict by mp's names, and any other data as the default split."""
    if not isinstance(data, Mapping):
        return {default: data}
    splits = {_SPLITS[name]: split for name, split in data.items() if name in _SPLITS}
    if not splits:
        raise InputError(
            f"the data is a dict with the keys {list(data)[:5]}: name them train, val or test, or {_FORMS}"
        )
    if others := [name for name in data if name not in _SPLITS]:
        warn(f"the splits {others} are ignored")
    return splits


class Samples:
    """The images and labels of one split. Iterating reads each sample once."""

    def __init__(
        self, data: Any, image_column: str | None = None, label_column: str | None = None, *, is_training: bool = False
    ) -> None:
        self.is_balanced = False  # whether the sampler of training data balances the classes; set by iterating
        self._is_training = is_training
        self.has_labels = False  # whether any sample so far had a label, even NO_LABEL
        self._labels = None  # if they are separate from the images
        if _is_pair_of_columns(data):
            data, self._labels = data
        self._image_column = image_column
        self._label_column = label_column
        self._is_loader = hasattr(data, "batch_sampler")
        ordered = order_loader(data) if self._is_loader else None
        self._is_single_pass = self._is_loader and ordered is None  # of a loader whose selection is not known
        self._data = data if ordered is None else ordered
        self._has_batches = getattr(data, "batch_sampler", None) is not None  # or else _read_pairs finds out

        self._weights = find_weights(_unwrap_progress_bar(data))
        self._dataset = _unwrap(data)
        self._steps = _list_steps(_find_transform(_find_transformed(self._dataset)))

    @property
    def normalization(self) -> Normalization | None:
        """The mean and std with which the dataset's transform ends."""
        return _find_normalization(self._dataset)

    @property
    def classes(self) -> list[str] | None:
        """The names of the labels, if the dataset has any. Read it after iterating."""
        if self._labels is not None:
            return None
        return self._find_names(_unwrap_progress_bar(self._data))

    def _find_names(self, dataset: Any, wrappers: tuple[Any, ...] = ()) -> list[str] | None:
        """Returns a dataset's own class names, or else those of the dataset whose labels it passes on."""
        if any(dataset is wrapper for wrapper in wrappers):  # datasets may refer to each other
            return None
        wrappers += (dataset,)
        if getattr(dataset, "target_transform", None) is not None:
            return None
        features = getattr(dataset, "features", None)
        if isinstance(features, Mapping):
            names = getattr(features.get(self._label_column), "names", None)
        else:
            names = getattr(dataset, "classes", None)
        if isinstance(names, (list, tuple)) and names:
            return [str(name[0] if isinstance(name, tuple) else name) for name in names]  # ImageNet has synonyms

        if type(dataset).__name__ == "ConcatDataset":
            return _join_names([self._find_names(part, wrappers) for part in dataset.datasets])
        inner = dataset.dataset if _is_wrapper(dataset) else _find_wrapped(dataset)
        names = None if inner is None else self._find_names(inner, wrappers)
        return names if names and self._keeps_labels(dataset, inner, _PROBES_PER_CLASS * len(names)) else None

    def _keeps_labels(self, wrapper: Any, inner: Any, probes: int) -> bool:
        """Whether a wrapper has the labels of inner. The user's own are compared on a seeded random sample."""
        torch_data = sys.modules.get("torch.utils.data")
        is_subset = torch_data is not None and type(wrapper) is torch_data.Subset
        if is_subset or hasattr(wrapper, "batch_sampler"):
            return True

        def read_label(dataset: Any, index: int) -> int:
            return _convert_label(self._split_sample(dataset[index])[1], index)

        try:
            # A fixed stride could read only one of several interleaved classes.
            indices = random.Random(0).sample(range(len(inner)), min(probes, len(inner)))
            return len(wrapper) == len(inner) and all(read_label(wrapper, i) == read_label(inner, i) for i in indices)
        except Exception:  # noqa: BLE001 - the two may have no indices, or samples of different forms
            return False

    def __iter__(self) -> Iterator[tuple[Any, int]]:
        random_steps = [name for step in self._steps if (name := type(step).__name__).startswith("Rand")]
        is_random = bool(random_steps) or self._differs_when_reread()
        if is_random:
            self._report_random_transform(f" ({random_steps[0]})" if random_steps else "")

        before = _read_generators()
        pairs = self._read_pairs() if self._labels is None else self._join_labels()
        digests = []
        labels = []
        for index, (image, given) in enumerate(pairs):
            self.has_labels |= given is not None
            label = _convert_label(given, index)
            labels.append(label)
            yield image, label
            if self._is_single_pass:  # its indices are hidden, so repeats are found by content
                digests.append(hashlib.sha256(b"%d " % label + to_numpy(image).tobytes()).digest())

        if self._is_single_pass and digests:
            warn_of_single_pass(_unwrap_progress_bar(self._data), len(digests), len(set(digests)))

        has_drawn = not self._is_single_pass and _read_generators() != before  # such a loader draws a seed
        if has_drawn and not is_random:
            self._report_random_transform("")
        if self._weights:
            self._interpret_weights(self._weights, labels)

    def _differs_when_reread(self) -> bool:
        """Whether a torch Dataset changes its first image. That reveals private generators, and a loader's workers."""
        torch_data = sys.modules.get("torch.utils.data")
        if torch_data is None or not isinstance(self._dataset, torch_data.Dataset):
            return False
        try:
            first, *others = (to_numpy(self._split_sample(self._dataset[0])[0]) for _ in range(_REREADS))
        except Exception:  # noqa: BLE001 - it may have no indices; reading reports other faults
            return False
        return first.ndim >= 2 and any(first.tobytes() != other.tobytes() for other in others)

    def _report_random_transform(self, step: str) -> None:
        problem = f"the dataset's transform is random{step}, but each image is read only once: remove the augmentation"
        if self._is_training:
            raise InputError(f'{problem}, and pass augment= to train, such as augment="flip" or "crop"')
        warn(problem)

    def _interpret_weights(self, weights: list[float], labels: list[int]) -> None:
        if not self._is_training:
            warn(f"the weights of the WeightedRandomSampler are ignored, and {len(labels)} images are read once")
            return
        self.is_balanced = not self._is_single_pass and are_balancing(weights, labels)
        if not self.is_balanced:
            raise InputError(
                "mp cannot draw images by the weights of this WeightedRandomSampler: "
                'pass the dataset itself, with sampling="balanced" or class_weights='
            )

    def _join_labels(self) -> Iterator[tuple[Any, Any]]:
        if self._is_loader or not hasattr(self._data, "__len__"):  # their order may be random
            raise InputError(
                f"separate labels cannot be matched to the images of this {type(self._data).__name__}: "
                "make it yield pairs (image, label)"
            )
        labels = _check_labels(self._labels, len(self._data))
        for (image, own), label in zip(self._read_pairs(), labels, strict=True):
            if self._has_batches:
                raise InputError("separate labels cannot be matched to batches: make them pairs (images, labels)")
            if _convert_label(own, 0) != NO_LABEL:
                raise InputError("the dataset has labels of its own: pass it without separate labels")
            yield image, label

    def _read_pairs(self) -> Iterator[tuple[Any, Any]]:
        for images, labels in self._read_items():
            if not self._has_batches and not is_array(self._data) and _is_batch(images, labels):
                self._has_batches = True
                self._is_single_pass |= not self._is_loader  # such as a wrapper of a loader
            if self._has_batches:
                yield from _zip_columns(images, labels)
            else:
                yield images, labels

    def _read_items(self) -> Iterator[tuple[Any, Any]]:
        """Yields samples or batches, as the data has them."""
        data = self._data
        if is_array(data):
            yield from ((image, None) for image in data)
        elif isinstance(data, Iterable):
            yield from map(self._split_sample, data)
        elif hasattr(data, "__getitem__") and hasattr(data, "__len__"):
            yield from (self._split_sample(data[i]) for i in range(len(data)))
        else:
            raise InputError(f"the data has the type {type(data).__name__}: {_FORMS}")

    def _split_sample(self, sample: Any) -> tuple[Any, Any]:
        if isinstance(sample, Mapping):
            self._image_column = self._image_column or _choose_image_column(sample)
            self._label_column = self._label_column or _choose_label_column(sample, self._dataset)
            for column in self._image_column, self._label_column:
                if column is not None and column not in sample:
                    raise InputError(f"the dataset has no column {column!r}: choose one of {list(sample)}")
            return sample[self._image_column], sample.get(self._label_column)
        if isinstance(sample, (tuple, list)) and sample:
            return sample[0], sample[1] if len(sample) > 1 else None
        return sample, None


def _unwrap_progress_bar(data: Any) -> Any:
    return data.iterable if type(data).__module__.startswith("tqdm.") else data


def _unwrap(data: Any) -> Any:
    """Returns the dataset in a Subset or DataLoader."""
    data = _unwrap_progress_bar(data)
    while _is_wrapper(data) and _find_transform(data) is None:
        data = data.dataset
    return data


def _is_wrapper(data: Any) -> bool:
    return hasattr(data, "dataset") and not hasattr(data, "transform")


def _find_transform(dataset: Any) -> Any:
    """Returns the attribute transform of a dataset, or else its only Compose, or None."""
    if (transform := getattr(dataset, "transform", None)) is not None:
        return transform
    attributes = getattr(dataset, "__dict__", {})
    composed = [
        value for name, value in attributes.items() if type(value).__name__ == "Compose" and name != "target_transform"
    ]
    return composed[0] if len(composed) == 1 else None


def _find_transformed(dataset: Any) -> Any:
    """Returns the dataset whose transform is applied last. A wrapper without one passes on the images that it wraps."""
    seen = set()
    while _find_transform(dataset) is None and id(dataset) not in seen:
        seen.add(id(dataset))
        wrapped = _find_wrapped(dataset)
        if wrapped is None:
            break
        dataset = _unwrap(wrapped)
    return dataset


def _find_wrapped(dataset: Any) -> Any:
    """Returns the only Dataset among the attributes of dataset, or None."""
    data = sys.modules.get("torch.utils.data")
    if data is None:
        return None
    wrapped = [value for value in getattr(dataset, "__dict__", {}).values() if isinstance(value, data.Dataset)]
    return wrapped[0] if len(wrapped) == 1 else None


def _join_names(parts: list[list[str] | None]) -> list[str] | None:
    """Returns the class names of a ConcatDataset, if all its parts have names and number them alike."""
    named = [names for names in parts if names]
    longest = max(named, key=len, default=[])
    for names in named:
        if names != longest[: len(names)]:
            label = next(i for i, name in enumerate(names) if name != longest[i])
            warn(
                f"label {label} is {longest[label]} in one part of the ConcatDataset, but {names[label]} in another: "
                "if they are different classes, renumber the labels"
            )
            return None
    return longest if len(named) == len(parts) else None


def _find_normalization(dataset: Any) -> Normalization | None:
    dataset = _find_transformed(dataset)
    if type(dataset).__name__ == "ConcatDataset":
        first, *others = (_find_normalization(_unwrap(part)) for part in dataset.datasets)
        if any(other != first for other in others):
            raise InputError("the parts of the ConcatDataset are normalised differently: give them the same transform")
        return first

    steps = _list_steps(_find_transform(dataset))
    while steps and type(steps[-1]).__name__ in _STEPS_AFTER_NORMALIZE:
        steps.pop()
    if not steps:
        return None

    last = steps[-1]
    if type(last).__name__ in _NORMALIZING_STEPS:
        return list_decimals(last.mean), list_decimals(last.std)
    if type(last).__module__ == "mp_trainer.transform" and (any(last.spec["mean"]) or set(last.spec["std"]) != {1}):
        return list_decimals(last.spec["mean"]), list_decimals(last.spec["std"])
    return None


def list_decimals(values: Any) -> list[float]:
    """Returns float32 values as the short decimals that they stand for."""
    return [float(f"{value:.7g}") for value in to_numpy(values).reshape(-1)]


def _list_steps(transform: Any) -> list[Any]:
    """Returns the steps of nested Compose and Sequential transforms."""
    name = type(transform).__name__
    if name not in ("Compose", "Sequential"):
        return [] if transform is None else [transform]
    return [step for part in getattr(transform, "transforms", transform) for step in _list_steps(part)]


def _read_generators() -> bytes:
    torch = sys.modules.get("torch")
    return pickle.dumps((random.getstate(), np.random.get_state(), torch and torch.get_rng_state().numpy()))


def _is_pair_of_columns(data: Any) -> bool:
    """Whether data is (images, labels), and not two samples or batches."""

    def is_image(value: Any) -> bool:
        return is_pillow(value) or is_array(value) and value.ndim >= 2

    if not isinstance(data, (tuple, list)) or len(data) != 2:
        return False
    images, labels = data
    if is_array(images) and images.ndim == 2:  # flattened images, unless labels is a second image
        return getattr(labels, "ndim", 1) == 1 or getattr(labels, "shape", None) == (len(images), 1)
    if is_array(images):
        return images.ndim >= 3 and getattr(labels, "ndim", 1) < 3
    if isinstance(images, (tuple, list)):
        if images and getattr(images[0], "ndim", 0) == 4:  # the first of two batches
            return False
        has_samples = bool(images) and isinstance(images[0], (tuple, Mapping))
        return has_samples or all(map(is_image, images))
    is_sample = is_pillow(images) or is_path(images) or isinstance(images, Mapping)
    return not is_sample and (isinstance(images, Iterable) or hasattr(images, "__getitem__"))


def _is_batch(images: Any, labels: Any) -> bool:
    """Whether an item has images [N C H W] or [N H W C], and N labels or none."""
    if not is_array(images) or images.ndim != 4:
        return False
    return labels is None or to_numpy(labels).shape[:1] == (len(images),)


def _zip_columns(images: Any, labels: Any) -> Iterator[tuple[Any, Any]]:
    if labels is None:
        return ((image, None) for image in images)
    return zip(images, _check_labels(labels, len(images)), strict=True)


def _check_labels(labels: Any, count: int) -> np.ndarray:
    """Returns the labels of count images as an array."""
    values = to_numpy(labels)
    if values.shape[:1] != (count,):
        raise InputError(
            f"there are {count} images, but the labels have the shape {list(values.shape)}: "
            "pass a batch of images [N C H W] and one label for each"
        )
    return values


def _choose_image_column(sample: Mapping[str, Any]) -> str:
    found = [name for name, value in sample.items() if name in _IMAGE_COLUMNS or is_pillow(value)]
    if len(found) != 1:
        raise InputError(f"cannot determine the images among the columns {list(sample)}: pass image_column=")
    return found[0]


def _choose_label_column(sample: Mapping[str, Any], dataset: Any) -> str | None:
    features = getattr(dataset, "features", None) or {}
    with_names = [name for name in sample if hasattr(features.get(name), "names")]
    found = [name for name in sample if name in _LABEL_COLUMNS] or with_names
    if len(found) > 1:
        raise InputError(f"the labels may be in any of the columns {found}: pass label_column=")
    return found[0] if found else None


def _convert_label(label: Any, index: int) -> int:
    if label is None:
        return NO_LABEL
    values = to_numpy(label).reshape(-1)
    if values.dtype.kind in "biuf":
        if len(values) == 1 and values[0] >= NO_LABEL and float(values[0]).is_integer():
            return int(values[0])
        if len(values) > 1 and np.count_nonzero(values) == 1 and values.max() == 1:  # one-hot
            return int(values.argmax())
    raise InputError(f"image {index} has the label {str(label)[:40]!r}: a label must be the index of a class, from 0")
