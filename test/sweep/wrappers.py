"""The ways in which people wrap a library's model."""

import random
from collections.abc import Callable
from typing import Any

from families import CLASSES
from torch import Tensor, nn
from torchvision.transforms import Normalize


def select_logits(output: Any) -> Tensor:
    """Drops the auxiliary outputs that some models return in training."""
    return output[0] if isinstance(output, tuple) else output


class Holder(nn.Module):
    def __init__(self, name: str, net: nn.Module) -> None:
        super().__init__()
        self.name = name
        self.add_module(name, net)

    def forward(self, images: Tensor) -> Any:
        return getattr(self, self.name)(images)


class WithHead(nn.Module):
    def __init__(self, backbone: nn.Module, features: int) -> None:
        super().__init__()
        # declared before the layers that it follows
        self.top = nn.Sequential(nn.Linear(features, 12), nn.GELU(), nn.Linear(12, CLASSES))
        self.backbone = backbone

    def forward(self, images: Tensor) -> Tensor:
        return self.top(select_logits(self.backbone(images)))


def _list_layers(net: nn.Module) -> list[nn.Module]:
    return [
        m
        for m in net.modules()
        if list(m.parameters(recurse=False)) and not any(list(c.parameters()) for c in m.children())
    ]


def _freeze(net: nn.Module, rng: random.Random) -> nn.Module:
    layers = _list_layers(net)
    for layer in layers[: rng.randint(1, len(layers) // 2)]:
        layer.requires_grad_(False).eval()
    return net


def _add_alias(net: nn.Module, rng: random.Random) -> nn.Module:
    holder = Holder("base", net)
    holder.features = nn.Sequential(*_list_layers(net)[: rng.randint(1, 6)])
    return holder


def _add_prefix(net: nn.Module, rng: random.Random) -> nn.Module:
    name = rng.choice(["model", "net", "module"])
    return nn.DataParallel(net) if name == "module" else Holder(name, net)


def wrap_randomly(net: nn.Module, outputs: int, rng: random.Random) -> tuple[nn.Module, list[str]]:
    """Returns a module with CLASSES outputs, and the names of its one to three wrappers."""
    wrappers: dict[str, Callable[[nn.Module, random.Random], nn.Module]] = {
        "frozen": _freeze,
        "alias": _add_alias,
        "head": lambda net, _: WithHead(net, outputs),
        "normalise": lambda net, _: nn.Sequential(Normalize([0.5, 0.4, 0.45], [0.25, 0.3, 0.2]), net),
        "prefix": _add_prefix,
    }
    drawn = rng.sample(list(wrappers), rng.randint(1, 3))
    if outputs != CLASSES:
        drawn[0] = "head"
    names = [name for name in wrappers if name in drawn]
    for name in names:
        net = wrappers[name](net, rng)
    return net, names
