"""Builds a network once for each seed, so that one file holds all its initializations."""

import contextlib
import operator
import random
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from .graph import ExportError

# The metadata key that lists the seeds, and the prefix of their tensors; see docs/file-formats.md.
SEEDS = "mp.seeds"

_MAX_SEEDS = 100
_MAX_SEED = 2**32 - 1  # NumPy's limit


def check_seeds(build: object, seeds: Iterable[int]) -> list[int]:
    """Validates the arguments of an export with seeds, and returns the seeds in ascending order."""
    if isinstance(build, nn.Module) or not callable(build):
        raise ExportError(
            "with seeds, pass a class or a function that builds the network, such as lambda: MyNet(classes=10)"
        )

    try:
        distinct = sorted({operator.index(seed) for seed in seeds})
    except TypeError:
        raise ExportError(f"seeds={seeds!r}: expected several integers, such as range(5)") from None
    if not 1 <= len(distinct) <= _MAX_SEEDS:
        raise ExportError(f"got {len(distinct)} seeds, expected 1 to {_MAX_SEEDS}")
    if distinct[0] < 0 or distinct[-1] > _MAX_SEED:
        raise ExportError(f"seeds must be between 0 and {_MAX_SEED}")
    return distinct


@contextlib.contextmanager
def seed_generators(seed: int) -> Iterator[None]:
    """Seeds the global generators of PyTorch, NumPy and Python, and restores them afterwards."""
    python_state = random.getstate()
    numpy_state = np.random.get_state()
    gpus = range(torch.cuda.device_count()) if torch.cuda.is_initialized() else []

    with torch.random.fork_rng(devices=gpus):
        torch.manual_seed(seed)
        np.random.seed(seed)
        random.seed(seed)
        try:
            yield
        finally:
            random.setstate(python_state)
            np.random.set_state(numpy_state)


def check_same_graph(first: Mapping[str, Any], other: Mapping[str, Any], seed: int) -> None:
    """Rejects a seed that changes more than the weights, because the file has one graph."""
    if any(first[key] != other[key] for key in ("values", "constants", "result")):
        raise ExportError(
            f"with seed {seed}, {first['name']} has other layers or constants, but only its weights may vary: "
            "register random tensors as floating-point buffers, or draw them from a generator with a fixed seed"
        )


def select_changed_tensors(first: Mapping[str, Tensor], other: Mapping[str, Tensor], seed: int) -> dict[str, Tensor]:
    """Returns the tensors of a seed that differ from those of the first, under their names in the file."""
    changed = {f"{SEEDS}/{seed}/{name}": t for name, t in other.items() if not torch.equal(t, first[name])}
    if not changed:
        raise ExportError(
            f"seed {seed} gives the same weights as the first: the function must build a new network "
            "without setting a seed itself; if all weights are pretrained, export it without seeds"
        )
    return changed
