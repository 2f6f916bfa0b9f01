"""Reads the test sets of RobustBench from its data_dir, with its order, labels and preprocessing."""

import importlib.util
import pathlib
from collections.abc import Callable, Iterator
from typing import Any

from ._process import InputError
from .resulttypes import Path

FOLDERS = {"cifar10": "cifar-10-batches-py", "cifar100": "cifar-100-python", "imagenet": "val"}


def read_test_set(name: str, data_dir: Path, count: int | None, preprocessing: Any) -> Iterator[tuple[Any, int]]:
    """Returns the first count images of a dataset in FOLDERS, or all, with their labels."""
    folder = pathlib.Path(data_dir, FOLDERS[name])
    if not folder.is_dir():
        raise InputError(
            f"dataset={name!r} needs the folder {folder.absolute()}, which is missing: "
            "pass the folder that contains it as data_dir=, or pass the path of another dataset"
        )
    if importlib.util.find_spec("torchvision") is None:
        raise InputError(f"dataset={name!r} is read with torchvision, as in RobustBench: install it")
    from torchvision import datasets

    transform = _select_transform(preprocessing or ("Res256Crop224" if name == "imagenet" else None))
    if name == "imagenet":
        files = _list_imagenet(folder)[: count or None]
        return ((transform(datasets.folder.pil_loader(path)), label) for path, label in files)

    try:
        dataset = (datasets.CIFAR10 if name == "cifar10" else datasets.CIFAR100)(data_dir, False, transform)
    except RuntimeError:
        raise InputError(f"{folder.absolute()} is incomplete or corrupt: download it again") from None
    return (dataset[i] for i in range(len(dataset))[: count or None])


def _list_imagenet(folder: pathlib.Path) -> list[tuple[pathlib.Path, int]]:
    """Returns the 5,000 images that the installed robustbench lists. Importing it would need all its dependencies."""
    package = importlib.util.find_spec("robustbench")
    if package is None or package.origin is None:
        raise InputError("dataset='imagenet' needs RobustBench's list of images: pip install --no-deps robustbench")
    names = pathlib.Path(package.origin).with_name("helper_files").joinpath("imagenet_test_image_ids.txt").read_text()

    classes = sorted(path.name for path in folder.iterdir() if path.is_dir())
    if len(classes) != 1000:
        raise InputError(
            f"{folder.absolute()} has {len(classes)} folders, but their order gives the labels: "
            "it needs exactly one for each of ImageNet's 1,000 classes"
        )
    labels = {name: label for label, name in enumerate(classes)}
    return [(folder / name, labels.get(name.partition("/")[0], -1)) for name in names.split()]


def _select_transform(preprocessing: Any) -> Callable[[Any], Any]:
    from torchvision import transforms

    if callable(preprocessing):
        return preprocessing
    bicubic = transforms.InterpolationMode.BICUBIC
    steps = {
        None: [],
        "Res256Crop224": [transforms.Resize(256), transforms.CenterCrop(224)],
        "BicubicRes256Crop224": [transforms.Resize(256, bicubic), transforms.CenterCrop(224)],
        "Crop288": [transforms.CenterCrop(288)],
        "Res224": [transforms.Resize([224, 224])],
    }
    if preprocessing not in steps:
        raise InputError(f"preprocessing={preprocessing!r}: pass a transform, or one of {list(steps)[1:]}")
    return transforms.Compose([*steps[preprocessing], transforms.ToTensor()])
