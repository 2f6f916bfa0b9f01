"""Writes a PyTorch network as a file that mp trains, evaluates, attacks and explains:

    from mp_trainer import export
    export(MyNet(classes=5), "mynet.safetensors")

    mp train DATA --model mynet.safetensors

The file holds the weights and, as data, the calls of ATen operations that torch.export finds in the network's forward.
No code of yours is in it, and nothing in it is executed. model/GRAPH.md describes the format, docs/own-networks.md what
can be trained.
"""

import contextlib
import io
import json
import linecache
import logging
import os
import traceback
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

import torch
from safetensors.torch import save
from torch import nn
from torch.nn.utils.spectral_norm import SpectralNorm

from ._display import shorten_tracebacks, warn
from ._export.batch import shadow_builtins
from ._export.branches import Branches
from ._export.check import Reference, example_images
from ._export.check import first_line as _first_line
from ._export.copy import copy_module, without_zero_weights
from ._export.gradients import Gradients, refuse_parameter_hooks
from ._export.graph import FORMAT, METADATA, ExportError, Graph
from ._export.random import draw_sites
from ._export.seeds import SEEDS, check_same_graph, check_seeds, seed_generators, select_changed_tensors
from ._export.sizes import generalize
from ._export.structure import Structure, describe_counters, describe_data_flow, find_statistics, rename_structure
from ._outputs import check_output, is_network, write_output
from .adapt import Classifier
from .dataflow import find_dependents
from .exported import Exported
from .inputspec import InputSpec, Values, checked, pretrained_cfg, with_pretrained_cfg

__all__ = ["ExportError", "export"]

# The batch size of the trace. torch.export specialises on a size of 1.
_BATCH = 4

# The size at which a network without one is traced: that of MiniPlaces.
DEFAULT_SIZE = 128

# Feature maps are sought at this size or above if the network allows it, because a map of one cell shows no layout.
_MIN_MAP_SIZE = 64

_IMAGENET = ([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])  # mp's default mean and std


class ShapeError(ExportError):
    """The network fails for images of some shape."""


@dataclass(frozen=True)
class Usage:
    """What the caller knows about the use of an export. The default allows any."""

    is_inference: bool = False  # only the network's eval mode matters
    is_encoder: bool = False  # its output is an embedding
    has_one_size: bool = False  # other image sizes need not be checked
    normalization: tuple[list[float], list[float]] | None = None  # mean and std, if the network has none
    warns_of_normalization: bool = True
    classes: list[str] | None = None  # names of the outputs, if the network has as many without names


_ANY_USAGE = Usage()


@shorten_tracebacks
def export(
    net: nn.Module | Callable[[], nn.Module],
    path: str | os.PathLike[str],
    size: int | None = None,
    *,
    channels: int | None = None,
    mean: Values | None = None,
    std: Values | None = None,
    resize: int | None = None,
    interpolation: str | None = None,
    seeds: Iterable[int] | None = None,
    embedding: bool = False,
) -> None:
    """Writes a network that maps images [N channels size size] to logits or log-probabilities [N classes], with its
    present weights.

    size is its input's resolution in pixels, and channels is 1 or 3. mean and std normalise pixel values from 0 to 1.
    For evaluation an image's short side is resized to resize (default: size) with that interpolation, and its centre is
    cropped. What is not given comes from timm's pretrained_cfg or the image processor of a transformers model.
    Otherwise channels are detected, and mp uses the size of the data and ImageNet's mean and std, with a warning. A
    feature extractor gets a classifier head, and frozen tensors become the default of --freeze.

    embedding=True declares a feature extractor that ends with a linear projection, which looks like a classifier.
    Those of open_clip and transformers are recognised.

    With seeds, net is a class or a function that builds the network. It is called after torch.manual_seed(seed) for
    each one, and a run starts from the weights of its --seed.

    It raises ExportError, with the line of your source where torch knows it, for what mp cannot train. It replaces
    only a file that it wrote.
    """
    path = os.fspath(path)
    if not path.endswith(".safetensors"):
        raise ExportError(f"{path}: the file's name must end in .safetensors")
    check_output(path, "a network from mp_trainer.export", is_network)
    given = checked(size=size, channels=channels, mean=mean, std=std, resize=resize, interpolation=interpolation)
    usage = Usage(is_encoder=embedding)
    if seeds is None:
        write(path, *describe_with_input(cast(nn.Module, net), given, usage))  # copy_module rejects other types
        return

    seeds = check_seeds(net, seeds)
    write(path, *describe_seeds(net, seeds, given, usage), seeds)


def describe_seeds(
    build: Callable[[], nn.Module], seeds: Sequence[int], *arguments: Any
) -> tuple[Mapping[str, Any], dict[str, torch.Tensor], Mapping[str, Any]]:
    """Like describe_with_input, with the initial weights that build gives for each seed."""
    with seed_generators(seeds[0]):
        described, tensors, images = describe_with_input(build(), *arguments)

    for seed in seeds[1:]:
        with seed_generators(seed), warnings.catch_warnings():
            warnings.simplefilter("ignore")  # the first seed has given them
            graph, weights, _ = describe_with_input(build(), *arguments)
        check_same_graph(described, graph, seed)
        tensors |= select_changed_tensors(tensors, weights, seed)
    return described, tensors, images


def describe_with_input(
    net: nn.Module, given: InputSpec, usage: Usage = _ANY_USAGE
) -> tuple[dict[str, Any], dict[str, torch.Tensor], dict[str, Any]]:
    """Like describe, but completes the given input specification, and returns all of mp.images."""
    cfg = pretrained_cfg(net)
    spec = with_pretrained_cfg(given, cfg)
    size = spec.size or DEFAULT_SIZE
    normalization = (spec.mean, spec.std) if spec.mean and spec.std else usage.normalization or _IMAGENET
    described, tensors, outputs = describe(net, size, given.channels, normalization, usage)
    spec = with_pretrained_cfg(replace(given, channels=1 if described.get("gray") else 3), cfg)
    if not spec.mean:
        spec = _choose_normalization(spec, usage, described, tensors)
    if not described["any_side"]:
        spec = replace(spec, size=size)
    if usage.classes and not outputs and len(usage.classes) == described["classes"]:
        outputs = {"classes": usage.classes}
    return described, tensors, spec.metadata() | outputs


def _choose_normalization(
    spec: InputSpec, usage: Usage, described: Mapping[str, Any], tensors: Mapping[str, torch.Tensor]
) -> InputSpec:
    """Completes the specification of a network for which neither the caller nor its configuration has mean and std."""
    name = described["name"]
    if usage.normalization != ([0.0], [1.0]) and _normalizes_input(described, tensors):
        warn(f"{name} normalises its own input, so it is exported with mean=0, std=1")
        return replace(spec, mean=[0.0], std=[1.0])
    if usage.normalization:
        mean, std = usage.normalization
        return replace(spec, mean=mean, std=std)
    if usage.warns_of_normalization:
        warn(
            f"{name} records no normalisation, so by default mp normalises its input with ImageNet's mean and std, and "
            "so must your own code: pass mean=0, std=1 if it takes pixel values from 0 to 1, or else its mean and std"
        )
    return spec


def _normalizes_input(described: Mapping[str, Any], tensors: Mapping[str, torch.Tensor]) -> bool:
    """Whether a graph starts with (images - mean) / std for constants between 0 and 1, perhaps after resizing."""
    nodes = described["values"]
    from_images = find_dependents(nodes)
    steps = [i for i in sorted(from_images)[1:] if "upsample" not in nodes[i][0]][:2]
    if [nodes[i][0].split(".")[0] for i in steps] != ["sub", "div"]:
        return False
    graph = Exported(described, tensors)
    values: dict[int, Any] = {}
    for i in sorted(set(range(steps[1])) - from_images):
        values[i] = graph.compute_value(i, values, torch.zeros(2, 1, described["side"], described["side"]))
    operands = [values.get(int(a[1:])) if isinstance(a, str) else torch.tensor(a) for a in (nodes[i][2] for i in steps)]
    return all(t is not None and bool(((t > 0) & (t <= 1)).all()) for t in operands)


def write(
    path: str,
    described: Mapping[str, Any],
    tensors: dict[str, torch.Tensor],
    images: Mapping[str, Any],
    seeds: Sequence[int] = (),
) -> None:
    write_output(path, serialize(described, tensors, images, seeds))


def serialize(
    described: Mapping[str, Any], tensors: dict[str, torch.Tensor], images: Mapping[str, Any], seeds: Sequence[int] = ()
) -> tuple[bytes, bytes, memoryview]:
    """Returns the parts of a network's file."""
    metadata = {"format": "pt", METADATA: json.dumps(described, separators=(",", ":")), "mp.images": json.dumps(images)}
    if seeds:
        metadata[SEEDS] = json.dumps(seeds)

    return _sort_header(save(tensors, metadata))


def _sort_header(content: bytes) -> tuple[bytes, bytes, memoryview]:
    """Returns the parts of a safetensors file, with its metadata sorted.

    The library writes it in random order, but grids and tables identify initial weights by the file's hash.
    """
    end = 8 + int.from_bytes(content[:8], "little")
    entries = json.loads(content[8:end])
    entries["__metadata__"] = dict(sorted(entries["__metadata__"].items()))

    header = json.dumps(entries, separators=(",", ":")).encode()
    header += b" " * (-len(header) % 8)
    return len(header).to_bytes(8, "little"), header, memoryview(content)[end:]


def describe(
    module: nn.Module,
    size: int,
    channels: int | None,
    normalization: tuple[Sequence[float], Sequence[float]] = _IMAGENET,
    usage: Usage = _ANY_USAGE,
) -> tuple[dict[str, Any], dict[str, torch.Tensor], dict[str, Any]]:
    """Traces a copy of a network and checks the result against it.

    Returns the graph, the weights, and what mp.images records of the outputs.
    """
    name = type(module).__name__
    with torch.inference_mode(False), torch.enable_grad(), torch.random.fork_rng(devices=[]):
        net = Classifier(copy_module(module), is_inference=usage.is_inference, is_encoder=usage.is_encoder)
        refuse_parameter_hooks(module)
        branches = Branches(net)
        images, expected = _example(
            net, name, [example_images(tried, size, *normalization) for tried in ([channels] if channels else [3, 1])]
        )
        if net.add_head(images, expected.shape[1]):
            expected = _logits(net, name, images)
        frozen = net.find_frozen()
        for p in net.parameters():  # --freeze can be overridden, so frozen weights need the right gradients too
            p.requires_grad_(p.is_floating_point())
        with without_zero_weights(net):
            graph, reference = _graph(net, name, images, module, branches)
            structure = _describe_tensors(graph, net, frozen, branches)
            described = {
                "version": FORMAT,
                "name": name,
                "torch": torch.__version__,
                "classes": expected.shape[1],
                "side": size,
                **graph.describe(),
            }
            described |= {"gray": True} if images.shape[1] == 1 else {}
            reference.compare(Exported(described, graph.tensors()))
            if usage.has_one_size:
                described |= {"any_side": False}
            else:
                described = generalize(
                    net, described, graph.tensors(), lambda side: example_images(images.shape[1], side, *normalization)
                )
            if described["any_side"] and size < _MIN_MAP_SIZE:
                images = example_images(images.shape[1], size + 96, *normalization)  # generalize has checked this size
            structure |= describe_data_flow(Exported(described, graph.tensors()), images, graph.layers)
    described["structure"] = {key: value for key, value in structure.items() if value}
    if net.has_auxiliary_outputs:
        warnings.warn(
            f"{name} has auxiliary outputs in training: "
            "mp computes the loss of the first only, and leaves their layers unchanged",
            stacklevel=5,
        )
    _warn_of_probabilities(described, expected)
    return *renamed(described, graph.tensors(), lambda n: n.removeprefix("net.")), net.describe_outputs(
        expected.shape[1]
    )


def _warn_of_probabilities(described: Mapping[str, Any], outputs: torch.Tensor) -> None:
    is_softmax = outputs.min() >= 0 and torch.allclose(outputs.sum(1), torch.ones(len(outputs)))
    if is_softmax or described["values"][int(described["result"][1:])][0] == "sigmoid":
        last = "softmax" if is_softmax else "sigmoid"
        warnings.warn(
            f"{described['name']} returns probabilities, and mp's losses and attacks need logits: "
            f"remove its final {last}",
            stacklevel=6,
        )


def renamed(
    described: dict[str, Any], tensors: dict[str, torch.Tensor], new: Callable[[str], str]
) -> tuple[dict[str, Any], dict[str, torch.Tensor]]:
    """A graph and its weights with other names of tensors and layers."""
    values = [
        [op, new(args[0]), *args[1:]] if op in ("parameter", "buffer") else [op, *args]
        for op, *args in described["values"]
    ]
    tables = {
        "kept": {new(n): index for n, index in described["kept"].items()},
        "structure": rename_structure(described["structure"], new),
    }
    return described | tables | {"values": values}, {new(n): t for n, t in tensors.items()}


def _graph(
    net: Classifier, name: str, images: torch.Tensor, original: nn.Module, branches: Branches
) -> tuple[Graph, Reference]:
    """The network's graph, and the results that it must give."""
    if not net.is_inference:
        _refuse_power_iteration(net, name)
    gradients = Gradients(net)
    with gradients.observing():
        reference = Reference(net, name, images, original, is_inference=net.is_inference)
    gradients.check()
    program = _trace(net.train(), name, images, gradients, branches)
    if net.is_inference:
        return Graph(program, net, draw_sites(program.graph_module), is_inference=True), reference

    in_evaluation = (
        draw_sites(_trace(net.eval(), name, images, gradients, branches).graph_module)
        if reference.is_randomized
        else {}
    )
    in_training = draw_sites(program.graph_module)
    graph = Graph(program, net, in_evaluation)
    for node in (node for site, node in in_evaluation.items() if site not in in_training):
        raise graph._refuse(
            node,
            "draws random numbers only in evaluation mode, but mp trains one network for both: draw them in both modes",
        )
    return graph, reference


def _refuse_power_iteration(net: nn.Module, name: str) -> None:
    """Both forms of spectral_norm update buffers in training mode, which a graph can do only for batch norm."""
    for path, layer in net.named_modules():
        has_hook = any(isinstance(hook, SpectralNorm) for hook in layer._forward_pre_hooks.values())
        if has_hook or isinstance(layer, nn.utils.parametrizations._SpectralNorm):
            raise ExportError(
                f"layer {path.removeprefix('net.').partition('.parametrizations.')[0]} of {name} has spectral_norm, "
                "whose power iteration mp cannot train: use register_parametrization with a module that returns "
                "weight / torch.linalg.svdvals(weight.flatten(1))[0]"
            )


def _describe_tensors(graph: Graph, net: nn.Module, frozen: set[str], branches: Branches) -> Structure:
    """The part of the structure that concerns the state_dict. It adds to the graph's constants."""
    statistics = find_statistics(graph.values)
    branches.check(statistics)
    counters = describe_counters(net, statistics)
    graph.keep_undeclared(counters)
    parameters = {value[1] for value in graph.values if value[0] == "parameter"}
    is_for_inference = parameters <= frozen
    return {
        "aliases": graph.find_aliases(),
        "counters": counters,
        "versions": {
            name: m._version
            for name, m in net.net.named_modules(remove_duplicate=False)
            if m._version > 1 and not hasattr(m, "num_batches_tracked")
        },
        "assumed": graph.store(branches.assumed | graph.folded),
        "frozen": [] if is_for_inference else sorted(frozen & (parameters | statistics)),
    }


def _example(net: nn.Module, name: str, candidates: list[torch.Tensor]) -> tuple[torch.Tensor, torch.Tensor]:
    """The first of the candidate images that the network takes, and its output for them."""
    problems = []
    for images in candidates:
        try:
            return images, _logits(net, name, images)
        except ExportError as error:
            problems.append(error)
    raise problems[0]


def _logits(net: nn.Module, name: str, images: torch.Tensor) -> torch.Tensor:
    """The network's output in evaluation mode. The call also initialises lazy modules."""
    advice = "if it is for other images, give size and channels"
    try:
        with torch.no_grad():
            out = net.eval()(images)
    except Exception as error:
        raise ShapeError(
            f"{_own_line(error)}{name} does not take images of shape {list(images.shape)}: {_first_line(error)}; "
            f"{advice}"
        ) from error
    if not isinstance(out, torch.Tensor):
        raise ExportError(f"{name} returns a {type(out).__name__}, want one tensor of logits [N classes]")
    if out.shape == images.shape[:1]:
        advice = "for one logit, remove the final squeeze"
    if out.dim() != 2 or out.shape[0] != len(images):
        raise ShapeError(
            f"{name} returns {list(out.shape)} for {len(images)} images, want logits [{len(images)} classes]; {advice}"
        )
    return out


def _trace(
    net: nn.Module, name: str, example: torch.Tensor, gradients: Gradients, branches: Branches
) -> torch.export.ExportedProgram:
    images = torch.zeros(_BATCH, *example.shape[1:])
    batch = torch.export.Dim("n", min=2, max=1 << 16)
    problem: Exception | None = None
    # Strict tracing reads Python's bytecode and follows some networks that the other does not, but it cannot keep a
    # custom backward.
    for attempt in ("plain", "shadowed") if gradients.has_functions else ("plain", "strict", "shadowed"):
        try:
            with _quiet(), contextlib.ExitStack() as stack:
                if attempt != "strict":
                    stack.enter_context(gradients.tracing())
                    stack.enter_context(branches.tracing())
                if attempt == "shadowed":
                    stack.enter_context(shadow_builtins(net))
                return torch.export.export(net, (images,), dynamic_shapes=({0: batch},), strict=attempt == "strict")
        except Exception as error:  # noqa: BLE001 - torch raises errors of many types
            problem = problem or error
    assert problem is not None
    for path, layer in net.named_modules():
        is_updated = isinstance(layer, nn.modules.batchnorm._BatchNorm) and layer.training and layer.track_running_stats
        if is_updated and layer.momentum is None:  # its forward reads num_batches_tracked
            raise ExportError(
                f"layer {path.removeprefix('net.')} ({type(layer).__name__}) of {name} has momentum=None, "
                "a cumulative average that mp cannot train: set the momentum of such layers to a number, such as 0.1"
            ) from problem
    raise ExportError(
        f"{_own_line(problem)}torch.export cannot follow {name}: {_first_line(problem)}. "
        "The usual cause is a forward that chooses what to do by "
        "the values of tensors, or changes its own attributes"
    ) from problem


@contextlib.contextmanager
def _quiet() -> Iterator[None]:
    """Keeps back what torch says of its tries: pages of its own graph."""
    before = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        with (
            warnings.catch_warnings(),
            contextlib.redirect_stdout(io.StringIO()),
            contextlib.redirect_stderr(io.StringIO()),
        ):
            warnings.simplefilter("ignore")
            yield
    finally:
        logging.disable(before)


def _own_line(error: BaseException) -> str:
    """The line of the user's source that an error came from, as the beginning of a sentence."""
    ours = (os.path.dirname(torch.__file__) + os.sep, os.path.dirname(os.path.abspath(__file__)) + os.sep)
    own = [
        f
        for f in traceback.extract_tb(error.__traceback__)
        # The source of a notebook's cell is in no file.
        if linecache.getline(f.filename, f.lineno or 0)
        and not f.filename.startswith("<eval_with_key>")
        and not os.path.abspath(f.filename).startswith(ours)
    ]
    if not own or own[-1].name == "<module>":
        return ""
    return f'File "{own[-1].filename}", line {own[-1].lineno}, in {own[-1].name}: {own[-1].line}: '
