"""The published recipes in plain PyTorch, in float64, for recipes_test.go.

Standard input is a JSON object from case names to a narrow network's initial state and some batches with their noise.
The answer has, for each case, the losses of training on those batches, the final state, and the learning rate and
momentum of every update of the full-size run. No constant comes from mp's recipe files. "Listed" marks where this
follows a difference that a recipe file lists, instead of the authors' code.
"""

import base64
import json
import math
import sys
import warnings
from array import array
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.optim import SGD, AdamW, Optimizer, lr_scheduler

State = dict[str, Tensor]
Channels = tuple[float, float, float]
Normalization = tuple[Channels, Channels]

CIFAR: Normalization = (0.4914, 0.4822, 0.4465), (0.2471, 0.2435, 0.2616)
IMAGENET: Normalization = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
PIXELS: Normalization = (0, 0, 0), (1, 1, 1)
IMAGENET_IMAGES = 1_281_167


@dataclass
class Batch:
    x: Tensor  # in [0, 1], augmented
    y: Tensor  # classes, or the distributions of mixed images
    uniform: Tensor  # in [-1, 1), as x
    normal: Tensor  # as x
    radius: Tensor  # in [0, 1), one per image
    epoch: int


@dataclass
class Net:
    """WRN-10-1 on pixels; with Wang's parameter names, the SiLU variant with TensorFlow's padding."""

    state: State
    normalization: Normalization
    momentum: float

    def __call__(self, x: Tensor, batch_norm: str = "update") -> Tensor:
        """batch_norm is eval, train (batch statistics alone) or update (nn.Module.train)."""
        head = "logits" if "logits.weight" in self.state else "fc"
        return F.linear(self.features(x, batch_norm), self.state[f"{head}.weight"], self.state[f"{head}.bias"])

    def features(self, x: Tensor, batch_norm: str) -> Tensor:
        s, dm = self.state, "logits.weight" in self.state

        def activate(x: Tensor, name: str) -> Tensor:
            mean, var = (None, None) if batch_norm == "train" else (s[f"{name}.running_mean"], s[f"{name}.running_var"])
            x = F.batch_norm(x, mean, var, s[f"{name}.weight"], s[f"{name}.bias"], batch_norm != "eval", self.momentum)
            return F.silu(x) if dm else F.relu(x)

        def conv(x: Tensor, name: str, stride: int = 1) -> Tensor:
            return F.conv2d(
                F.pad(x, [0, 1, 0, 1] if dm and stride == 2 else [1] * 4), s[f"{name}.weight"], stride=stride
            )

        mean, std = (torch.tensor(v).view(3, 1, 1) for v in self.normalization)
        x = conv((x - mean) / std, "init_conv" if dm else "conv1")
        for i, stride in enumerate([1, 2, 2]):
            if dm:
                norm1, conv1, norm2, conv2, skip = (
                    f"layer.{i}.block.0.{n}" for n in ["batchnorm_0", "conv_0", "batchnorm_1", "conv_1", "shortcut"]
                )
            else:
                norm1, conv1, norm2, conv2, skip = (
                    f"block{i + 1}.layer.0.{n}" for n in ["bn1", "conv1", "bn2", "conv2", "convShortcut"]
                )
            h = activate(x, norm1)
            x = conv(activate(conv(h, conv1, stride), norm2), conv2) + (
                x if stride == 1 else F.conv2d(h, s[f"{skip}.weight"], stride=stride)
            )
        return activate(x, "batchnorm" if dm else "bn1").mean((2, 3))


# Attacks. An objective maps images to one loss each.
Objective = Callable[[Tensor], Tensor]


def length(d: Tensor) -> Tensor:
    return d.flatten(1).norm(dim=1).view(-1, 1, 1, 1)


@dataclass
class Ball:
    center: Tensor
    eps: float
    l2: bool = False

    def project(self, x: Tensor) -> Tensor:
        d = x - self.center
        return (
            self.center + (d * (self.eps / length(d)).clamp(max=1) if self.l2 else d.clamp(-self.eps, self.eps))
        ).clamp(0, 1)

    def step(self, x: Tensor, grad: Tensor, size: float | Tensor) -> Tensor:
        return self.project(x + size * (grad / length(grad) if self.l2 else grad.sign()))

    def uniform(self, b: Batch) -> Tensor:
        return self.project(self.center + self.eps * (b.normal / length(b.normal) * b.radius if self.l2 else b.uniform))

    def nearby(self, b: Batch) -> Tensor:
        return self.project(self.center + 0.001 * b.normal)  # listed: TRADES and MART clip only after the first step


def gradient(objective: Objective, x: Tensor) -> tuple[Tensor, Tensor]:
    x = x.detach().requires_grad_()
    loss = objective(x)
    return loss.detach().view(-1, 1, 1, 1), torch.autograd.grad(loss.sum(), x)[0]


def pgd(objective: Objective, ball: Ball, x: Tensor, steps: int, size: float) -> list[Tensor]:
    """Returns the start and every iterate."""
    path = [x]
    for _ in range(steps):
        path.append(ball.step(path[-1], gradient(objective, path[-1])[1], size))
    return path


def apgd(objective: Objective, ball: Ball, steps: int) -> Tensor:
    """Algorithm 1 of Croce & Hein, 2020, from the clean image. Returns the iterates of highest loss."""
    x = before = best_x = ball.center
    best, grad = gradient(objective, x)
    best_grad, checked, halved, size = (
        grad,
        best,
        torch.ones_like(best, dtype=torch.bool),
        torch.full_like(best, 2 * ball.eps),
    )
    losses = [torch.zeros_like(best)]  # the authors compare the first step's loss with 0
    period = due = max(int(0.22 * steps), 1)
    for i in range(1, steps + 1):
        z = ball.step(x, grad, size)
        x, before = z if i == 1 else ball.project(x + 0.75 * (z - x) + 0.25 * (x - before)), x
        loss, grad = gradient(objective, x)
        losses.append(loss)
        best_x, best_grad, best = x.where(loss > best, best_x), grad.where(loss > best, best_grad), loss.maximum(best)
        if i == due:
            rises = (torch.stack(losses[-period - 1 :]).diff(dim=0) > 0).sum(0)
            halved, checked = (rises <= 0.75 * period) | (~halved & (checked >= best)), best
            size, x, grad = (size / 2).where(halved, size), best_x.where(halved, x), best_grad.where(halved, grad)
            period = max(period - max(int(0.03 * steps), 1), int(0.06 * steps), 1)
            due += period
    return best_x


def cross_entropy(net: Net, y: Tensor, batch_norm: str) -> Objective:
    return lambda x: F.cross_entropy(net(x, batch_norm), y, reduction="none")


def kl(logits: Tensor, reference: Tensor) -> Tensor:
    return F.kl_div(logits.log_softmax(1), reference.softmax(1), reduction="none").sum(1)


def divergence(net: Net, clean: Tensor, batch_norm: str) -> Objective:
    reference = net(clean, batch_norm).detach()
    return lambda x: kl(net(x, batch_norm), reference)


# Training losses of a batch and its attacked images.
def plain_loss(net: Net, b: Batch, attacked: Tensor) -> Tensor:
    return F.cross_entropy(net(attacked), b.y)


def trades_loss(net: Net, b: Batch, attacked: Tensor, beta: float, smoothing: float = 0) -> Tensor:
    clean = net(b.x)  # listed: the code of TRADES passes this batch twice, which moves the running statistics further
    return F.cross_entropy(clean, b.y, label_smoothing=smoothing) + beta * kl(net(attacked), clean).mean()


def mart_loss(net: Net, b: Batch, attacked: Tensor) -> Tensor:
    q, p = net(b.x).softmax(1), net(attacked).softmax(1)
    true = F.one_hot(b.y, p.shape[1]).bool()
    boosted = -p[true].log() - (1.0001 - p.masked_fill(true, 0).amax(1) + 1e-12).log()
    return (boosted + 5 * (q * (q.log() - (p + 1e-12).log())).sum(1) * (1.0000001 - q[true])).mean()


# A schedule sets an optimizer for each update of some epochs of some steps, and then yields.
Schedule = Callable[[Optimizer, int, int], Iterator[None]]


def stepped(scheduler: lr_scheduler.LRScheduler, times: int, updates: int) -> Iterator[None]:
    for i in range(times):
        if i > 0:
            scheduler.step()
        yield from [None] * updates


def milestones(*at: int) -> Schedule:
    return lambda o, epochs, steps: stepped(lr_scheduler.MultiStepLR(o, at, 0.1), epochs, steps)


def by_update(lr: Callable[[int, int], float]) -> Schedule:
    """For authors who use no scheduler: lr is a function of the update and the steps of an epoch."""

    def schedule(o: Optimizer, epochs: int, steps: int) -> Iterator[None]:
        decayed, others = o.param_groups
        for t in range(epochs * steps):
            decayed["lr"] = others["lr"] = lr(t, steps)
            yield

    return schedule


def every_30(o: Optimizer, epochs: int, steps: int) -> Iterator[None]:
    return stepped(lr_scheduler.StepLR(o, 30, 0.1), epochs, steps)


def cyclic(o: Optimizer, epochs: int, steps: int) -> Iterator[None]:
    half: Any = epochs * steps / 2
    return stepped(lr_scheduler.CyclicLR(o, 0, o.defaults["lr"], half, half), epochs * steps, 1)


@dataclass
class Recipe:
    model: str  # the full-size network, by mp's name
    epochs: int
    optimizer: Callable[[Any], Optimizer]
    schedule: Schedule
    attack: Callable[[Net, Batch], Tensor]
    loss: Callable[[Net, Batch, Tensor], Tensor] = plain_loss
    normalization: Normalization = CIFAR
    batch_size: int = 128
    images: int = 50_000
    decays: Callable[[str, Tensor], bool] = field(default=lambda name, p: True)
    bn_momentum: float = 0.1
    awp: float = 0
    awp_start: int = 0
    ema: Callable[[int, int], float] | None = None  # the decay after so many updates of so many


def sgd(lr: float, weight_decay: float, nesterov: bool = False) -> Callable[[Any], Optimizer]:
    return partial(SGD, lr=lr, momentum=0.9, weight_decay=weight_decay, nesterov=nesterov)


def matrices(name: str, p: Tensor) -> bool:
    return p.ndim > 1


def uniform_pgd(
    net: Net, b: Batch, steps: int = 10, size: float = 2 / 255, eps: float = 8 / 255, l2: bool = False
) -> Tensor:
    ball = Ball(b.x, eps, l2)
    return pgd(cross_entropy(net, b.y, "update"), ball, ball.uniform(b), steps, size)[-1]


def trades_pgd(
    net: Net, b: Batch, steps: int = 10, size: float = 0.007, eps: float = 0.031, l2: bool = False
) -> Tensor:
    ball = Ball(b.x, eps, l2)
    return pgd(divergence(net, b.x, "eval"), ball, ball.nearby(b), steps, size)[-1]


def madry2018() -> Recipe:
    # Listed: 80,000 updates are rounded up to epochs, and images are not standardised one by one.
    schedule = by_update(lambda t, steps: 0.1 if t <= 40_000 else 0.01 if t <= 60_000 else 0.001)
    return Recipe("wrn-34-10", 205, sgd(0.1, 2e-4), schedule, partial(uniform_pgd, steps=7), decays=matrices)


def rice2020() -> Recipe:
    # Listed: two more passes of the authors move the running statistics.
    schedule = by_update(lambda t, steps: 0.1 if (t + 1) / steps < 100 else 0.01 if (t + 1) / steps < 150 else 0.001)
    return Recipe("preactresnet18", 200, sgd(0.1, 5e-4), schedule, uniform_pgd)


def wong2020() -> Recipe:
    return Recipe("preactresnet18-rawskip", 15, sgd(0.2, 5e-4), cyclic, partial(uniform_pgd, steps=1, size=10 / 255))


def nfgsm2022() -> Recipe:
    def attack(net: Net, b: Batch) -> Tensor:
        return pgd(cross_entropy(net, b.y, "update"), Ball(b.x, math.inf), Ball(b.x, 16 / 255).uniform(b), 1, 8 / 255)[
            -1
        ]

    return replace(wong2020(), epochs=30, attack=attack)


def trades2019() -> Recipe:
    # The authors count epochs from 1, so their epoch 75 follows 74 complete ones.
    return Recipe("wrn-34-10", 76, sgd(0.1, 2e-4), milestones(74), trades_pgd, partial(trades_loss, beta=6), PIXELS)


def mart2020() -> Recipe:
    def attack(net: Net, b: Batch) -> Tensor:
        ball = Ball(b.x, 0.031)
        return pgd(cross_entropy(net, b.y, "eval"), ball, ball.nearby(b), 10, 0.007)[-1]

    return Recipe("cifar-resnet18", 120, sgd(0.01, 3.5e-3), milestones(74, 89, 99), attack, mart_loss, PIXELS)


def awp2020() -> Recipe:
    return replace(rice2020(), awp=0.01)


def wang_pgd(net: Net, b: Batch, steps: int = 10) -> Tensor:
    ball = Ball(b.x, 8 / 255)
    objective = cross_entropy(net, b.y, "train") if b.y.ndim > 1 else divergence(net, b.x, "train")
    return pgd(objective, ball, ball.uniform(b), steps, 2 / 255)[-1]


def wang2023() -> Recipe:
    def schedule(o: Optimizer, epochs: int, steps: int) -> Iterator[None]:
        return stepped(lr_scheduler.OneCycleLR(o, 0.2, total_steps=epochs, pct_start=0.025), epochs, steps)

    def ema(done: int, total: int) -> float:
        since = done - 0.025 * total
        return min(0.995, (1 + since) / (10 + since)) if since >= 0 else 0

    # Listed: their batch norm momentum is 1 in the first update, and they decay the last bias too.
    r = Recipe(
        "dm-wrn-28-10-silu",
        400,
        sgd(0.2, 5e-4, nesterov=True),
        schedule,
        wang_pgd,
        partial(trades_loss, beta=5, smoothing=0.1),
    )
    return replace(r, batch_size=512, decays=matrices, bn_momentum=0.01, ema=ema)


def salman2020(size: float = 2 / 3 * 4 / 255) -> Recipe:
    def attack(net: Net, b: Batch) -> Tensor:
        objective = cross_entropy(net, b.y, "eval")
        path = torch.stack(pgd(objective, Ball(b.x, 4 / 255), b.x, 3, size))
        return path[torch.stack([objective(x) for x in path]).argmax(0), torch.arange(len(b.x))]

    return Recipe(
        "resnet50", 90, sgd(0.1, 1e-4), every_30, attack, normalization=IMAGENET, batch_size=512, images=IMAGENET_IMAGES
    )


def singh2023(steps: int = 2, eps: float = 4 / 255, l2: bool = False) -> Recipe:
    at = [1e-7 + (1e-3 - 1e-7) * e / 20 for e in range(20)] + [
        5e-6 + (1e-3 - 5e-6) * (1 + math.cos(math.pi * e / 280)) / 2 for e in range(281)
    ]

    @by_update
    def schedule(t: int, steps: int) -> float:
        epoch, i = divmod(t, steps)
        return at[epoch] + (at[epoch + 1] - at[epoch]) * i / steps

    def smoothed(b: Batch) -> Tensor:
        return 0.9 * b.y + 0.1 / b.y.shape[1]

    def attack(net: Net, b: Batch) -> Tensor:
        return apgd(cross_entropy(net, smoothed(b), "eval"), Ball(b.x, eps, l2), steps)

    def loss(net: Net, b: Batch, attacked: Tensor) -> Tensor:
        return F.cross_entropy(net(attacked), smoothed(b))

    # Listed: the authors do not normalise, decay the weights of norms too, and drop an epoch's partial batch.
    r = Recipe(
        "timm/convnext_tiny.fb_in1k",
        300,
        partial(AdamW, lr=1e-3, betas=(0.9, 0.95), weight_decay=0.05),
        schedule,
        attack,
        loss,
        IMAGENET,
    )
    return replace(r, batch_size=640, images=IMAGENET_IMAGES, decays=matrices, ema=lambda done, total: 0.9999)


def cohen2019() -> Recipe:
    r = Recipe("resnet110", 90, sgd(0.1, 1e-4), every_30, lambda net, b: b.x + 0.25 * b.normal, batch_size=400)
    return replace(r, normalization=(CIFAR[0], (0.2023, 0.1994, 0.2010)))


# Options that no recipe uses. Every other case is the function of its name.
VARIANTS: dict[str, Callable[[], Recipe]] = {
    "pgd-l2": lambda: replace(rice2020(), attack=partial(uniform_pgd, steps=3, size=60 / 255, eps=128 / 255, l2=True)),
    "trades-l2-awp": lambda: replace(
        trades2019(), attack=partial(trades_pgd, steps=3, size=0.3, eps=0.5, l2=True), awp=0.005, awp_start=1
    ),
    "trades-cutmix": lambda: replace(wang2023(), attack=partial(wang_pgd, steps=2), loss=partial(trades_loss, beta=5)),
    "pgd-best": lambda: salman2020(8 / 255),  # with its own step size the last iterate is nearly always the best
    "apgd-14": lambda: singh2023(14),
    "apgd-l2": lambda: singh2023(5, 2, l2=True),
}


def optimizer_of(r: Recipe, params: State) -> Optimizer:
    decayed, others = ([p for name, p in params.items() if r.decays(name, p) == want] for want in [True, False])
    return r.optimizer([{"params": decayed}, {"params": others, "weight_decay": 0}])


def perturbed(r: Recipe, net: Net, b: Batch, attacked: Tensor) -> Net:
    """AWP. Listed: weight decay acts on the unperturbed weights."""
    proxy = replace(net, state={name: t.clone() for name, t in net.state.items()})
    weights = {name: w for name, w in net.state.items() if w.ndim > 1}
    grads = torch.autograd.grad(r.loss(proxy, b, attacked), list(weights.values()))
    return replace(
        net,
        state=net.state
        | {name: w + r.awp * w.detach().norm() * g / g.norm() for (name, w), g in zip(weights.items(), grads)},
    )


def warm_cosine(t: int, steps: int) -> float:
    """Listed: the authors have 1,400 of 20,000 updates, which they count from 1, and their cosine ends at 0."""
    warmup, total = round(1_400 / 10_000 * steps), 2 * steps
    if t < warmup:
        return 1e-5 * t / max(warmup - 1, 1)
    return 1e-8 + (1e-5 - 1e-8) * (1 + math.cos(math.pi * (t - warmup) / (total - warmup))) / 2


def tecoa() -> Recipe:
    def attack(net: Net, b: Batch) -> Tensor:
        ball = Ball(b.x, 4 / 255)
        return pgd(cross_entropy(net, b.y, "eval"), ball, ball.uniform(b), 10, 1 / 255)[-1]

    optimizer = partial(AdamW, lr=1e-5, weight_decay=1e-4)
    return Recipe("", 2, optimizer, by_update(warm_cosine), attack, normalization=IMAGENET, images=IMAGENET_IMAGES)


def fare() -> Recipe:
    originals: list[Net] = []

    def distance(net: Net, b: Batch, x: Tensor, batch_norm: str = "eval") -> Tensor:
        if not originals:  # before the first update
            originals.append(replace(net, state={name: t.detach().clone() for name, t in net.state.items()}))
        return F.mse_loss(net.features(x, batch_norm), originals[0].features(b.x, "eval"), reduction="none").sum(1)

    def attack(net: Net, b: Batch) -> Tensor:
        ball = Ball(b.x, 4 / 255)
        return pgd(partial(distance, net, b), ball, ball.uniform(b), 10, 1 / 255)[-1]

    return replace(tecoa(), attack=attack, loss=lambda net, b, attacked: distance(net, b, attacked, "update").mean())


def read_method_batch(x: Tensor, y: Tensor, keys: Tensor, epoch: int, **unused: Tensor) -> Batch:
    """A training method draws its noise from the samples' keys."""
    from everything_loop import unit_noise

    uniform = 2 * unit_noise(keys, 0, *x.shape[1:]) - 1
    return Batch(x.clamp(0, 1), y, uniform, uniform, uniform, epoch)


def train(r: Recipe, state: State, batches: list[Batch], steps: int) -> tuple[list[float], State]:
    params = {name: t.requires_grad_() for name, t in state.items() if "running_" not in name}
    average = {name: p.detach().clone() for name, p in params.items()} if r.ema else {}
    net, optimizer, losses = Net(state, r.normalization, r.bn_momentum), optimizer_of(r, params), []
    for b, _ in zip(batches, r.schedule(optimizer, r.epochs, steps)):
        attacked = r.attack(net, b)
        loss = r.loss(perturbed(r, net, b, attacked) if r.awp and b.epoch >= r.awp_start else net, b, attacked)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        losses.append(loss.item())
        for name, p in average.items():
            p.lerp_(params[name].detach(), 1 - r.ema(len(losses), r.epochs * steps) if r.ema else 0)
    return losses, state | {f"ema.{name}": p for name, p in average.items()}


def decode(t: dict[str, Any]) -> Tensor:
    return torch.frombuffer(bytearray(base64.b64decode(t["data"])), dtype=torch.float64).view(t["shape"])


def encode(t: Tensor) -> dict[str, Any]:
    return {"shape": list(t.shape), "data": base64.b64encode(t.detach().numpy().tobytes()).decode()}


def answer(r: Recipe, case: dict[str, Any]) -> dict[str, Any]:
    batches = []
    for i, tensors in enumerate(case["batches"]):
        read: Callable[..., Batch] = read_method_batch if "keys" in tensors else Batch
        b = read(**{name: decode(t) for name, t in tensors.items()}, epoch=i // case["steps"])
        batches.append(replace(b, y=b.y.long()) if b.y.ndim == 1 else b)
    losses, state = train(r, {name: decode(t) for name, t in case["state"].items()}, batches, case["steps"])
    tensors = state | {"loss": torch.tensor(losses)}
    if case["schedule"]:
        optimizer = optimizer_of(r, {"weight": torch.zeros(1, 1)})
        group, steps = optimizer.param_groups[0], math.ceil(r.images / r.batch_size)
        values = array(
            "d", (group.get(key, 0) for _ in r.schedule(optimizer, r.epochs, steps) for key in ["lr", "momentum"])
        )
        tensors["lr"], tensors["momentum"] = torch.frombuffer(values, dtype=torch.float64).view(-1, 2).T
    return {"model": r.model, "images": r.images, "tensors": {name: encode(t) for name, t in tensors.items()}}


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "Detected call of `lr_scheduler.step")
    torch.set_default_dtype(torch.float64)
    torch.set_num_threads(1)
    json.dump(
        {name: answer((VARIANTS.get(name) or globals()[name])(), case) for name, case in json.load(sys.stdin).items()},
        sys.stdout,
    )
