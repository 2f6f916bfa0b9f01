"""Reads a DataLoader for storage.

A pass of a loader is a random draw, but the stored copy serves every epoch, and results refer to its positions.
"""

import collections
import contextlib
import sys
from typing import Any

from ._display import warn

_BALANCE_TOLERANCE = 0.05  # weights are often rounded
_RANDOM_SAMPLERS = ("RandomSampler", "SubsetRandomSampler", "WeightedRandomSampler")


def order_loader(loader: Any) -> Any | None:
    """Returns a loader of all the samples that loader selects, in a fixed order, or None if they are not known."""
    data = sys.modules.get("torch.utils.data")
    if data is None or type(loader) is not data.DataLoader:  # a subclass may change the batches
        return None
    batches = loader.batch_sampler
    if batches is not None and type(batches) is not data.BatchSampler:
        return None
    indices = _list_indices(loader.sampler if batches is None else batches.sampler)
    if indices is None:
        return None

    return data.DataLoader(
        loader.dataset,
        batch_size=None if batches is None else batches.batch_size,
        sampler=indices,
        collate_fn=loader.collate_fn,
        num_workers=loader.num_workers,
        timeout=loader.timeout,
        worker_init_fn=loader.worker_init_fn,
        multiprocessing_context=loader.multiprocessing_context,
        generator=sys.modules["torch"].Generator(),  # for the workers' seeds, instead of the global one
    )


def _list_indices(sampler: Any) -> Any | None:
    """Returns the indices that a sampler selects, or None if they are not known, as for any subclass."""
    from torch.utils import data

    kind = type(sampler)
    if kind in (list, tuple, range, data.SequentialSampler) or hasattr(sampler, "ndim"):
        return sampler
    if kind is data.RandomSampler:
        count = len(sampler.data_source)
        return range(count) if len(sampler) >= count else None  # num_samples selects a random subset
    if kind is data.SubsetRandomSampler:
        return sorted({index.item() if hasattr(index, "item") else index for index in sampler.indices})
    if kind is data.WeightedRandomSampler:
        return sampler.weights.nonzero().flatten().tolist()
    return None


def _find_sampler(loader: Any) -> Any:
    sampler = getattr(getattr(loader, "batch_sampler", None), "sampler", getattr(loader, "sampler", None))
    return getattr(sampler, "sampler", sampler)  # with batch_size=None, it may be a BatchSampler


def find_weights(loader: Any) -> list[float] | None:
    """Returns the nonzero weights of a loader's WeightedRandomSampler, or None if they do not differ."""
    sampler = _find_sampler(loader)
    if not any(kind.__name__ == "WeightedRandomSampler" for kind in type(sampler).__mro__):
        return None
    weights = [weight for weight in sampler.weights.tolist() if weight]
    return weights if len(set(weights)) > 1 else None


def are_balancing(weights: list[float], labels: list[int]) -> bool:
    """Whether the weights of the images give each class the same probability, and its images too."""
    counts = collections.Counter(labels)
    totals = [weight * counts[label] for weight, label in zip(weights, labels, strict=True)]
    return max(totals) <= min(totals) * (1 + _BALANCE_TOLERANCE)


def warn_of_single_pass(loader: Any, count: int, distinct: int) -> None:
    """Warns if a pass of count images, of which distinct differ, may not be the loader's dataset in a fixed order."""
    total = None
    with contextlib.suppress(AttributeError, TypeError, NotImplementedError):  # a stream may have no length
        total = len(loader.dataset)
    sampler = _find_sampler(loader)

    if total is not None and distinct < total:
        problem = f"has {count} images, with only {distinct} distinct ones of the {total} in its dataset"
    elif distinct < count:
        problem = f"has {count} images, with only {distinct} distinct ones"
    elif total is None and getattr(loader, "drop_last", False):
        problem = f"has {count} images, and drop_last may have left out others"
    elif type(sampler).__name__ in _RANDOM_SAMPLERS or getattr(sampler, "shuffle", False):
        problem = "is shuffled, so the positions of its images are not those in its dataset"
    else:
        return
    warn(f"only one pass of the {type(loader).__name__} is used, and it {problem}: pass the dataset, or a Subset of it")
