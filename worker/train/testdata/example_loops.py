"""The methods of examples/methods as plain PyTorch loops in float64. They do not use mp_trainer.

Each function returns the mean loss of a batch. Only the random numbers are mp's.
"""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from everything_loop import CLASSES, DECAY, EPOCHS, EPS, LR, TEACHER, unit_noise
from recipes import IMAGENET, Ball, Net, decode, encode, pgd
from torch import Tensor


@dataclass
class Step:
    net: Net
    teacher: Net
    ema: Net
    x: Tensor
    second_view: Tensor | None
    y: Tensor
    keys: Tensor
    index: int
    epoch: int
    progress: float
    attack_steps: int
    robust: dict[tuple[int, int], list[bool]]  # by epoch and class

    def uniform(self, copies: int = 1) -> Tensor:
        return 2 * torch.cat(unit_noise(self.keys, 0, copies, *self.x.shape[1:]).unbind(1)) - 1

    def normal(self, copies: int = 1) -> Tensor:
        return math.sqrt(2) * self.uniform(copies).erfinv()

    def attack(self, objective: Callable[[Tensor], Tensor], ball: Ball, offset: Tensor) -> Tensor:
        return pgd(
            objective, ball, ball.project(ball.center + offset), self.attack_steps, 2.5 * ball.eps / self.attack_steps
        )[-1].detach()

    def attack_kl(self, target: Tensor, eps: float | Tensor = EPS) -> Tensor:
        return self.attack(
            lambda a: divergence(self.net(a, "eval"), target.detach()), Ball(self.x, eps), 0.001 * self.normal()
        )


def divergence(logits: Tensor, target: Tensor) -> Tensor:
    return F.kl_div(logits.log_softmax(1), target.softmax(1), reduction="none").sum(1)


def distillation(b: Step) -> Tensor:
    z = b.net(b.x)
    return 0.1 * F.cross_entropy(z, b.y) + 0.9 * 16 * divergence(z / 4, b.teacher(b.x, "eval") / 4).mean()


def rslad(b: Step) -> Tensor:
    soft = b.teacher(b.x, "eval")
    adv = b.attack_kl(soft)
    return (5 * divergence(b.net(adv), soft) + divergence(b.net(b.x), soft)).mean() / 6


def hat(b: Step) -> Tensor:
    adv = b.attack_kl(b.net(b.x, "eval"))
    clean, attacked, helper = (b.net(x) for x in (b.x, adv, 2 * adv - b.x))
    return (
        F.cross_entropy(clean, b.y)
        + 2.5 * divergence(attacked, clean).mean()
        + 0.5 * F.cross_entropy(helper, b.teacher(adv, "eval").max(1).indices)
    )


def adr(b: Step) -> Tensor:
    remaining = math.cos(math.pi * b.progress / 2) ** 2
    rows = []
    for p, label in zip(F.softmax(b.ema(b.x, "eval") / (2 + 0.5 * remaining), 1), b.y, strict=True):
        mix = min(max(0.95 - 0.25 * remaining - (p.max() - p[label]).item(), 0), 1)
        rows.append(F.one_hot(label, CLASSES).double().lerp(p, mix))
    target = torch.stack(rows)
    adv = b.attack(
        lambda a: F.cross_entropy(b.net(a, "eval"), target, reduction="none"), Ball(b.x, EPS), EPS * b.uniform()
    )
    return F.cross_entropy(b.net(adv), target)


def score(b: Step) -> Tensor:
    p = b.net(b.x).softmax(1)
    adv = b.attack(
        lambda a: torch.dist(b.net(a, "train").softmax(1), p.detach()) ** 2, Ball(b.x, EPS), EPS * b.uniform()
    )
    return CLASSES * (F.mse_loss(p, F.one_hot(b.y, CLASSES).double()) + 4 * F.mse_loss(b.net(adv).softmax(1), p))


def consistency(b: Step) -> Tensor:
    x, y = torch.cat([b.x, b.second_view]), torch.cat([b.y, b.y])
    z = b.net(
        b.attack(lambda a: F.cross_entropy(b.net(a, "eval"), y, reduction="none"), Ball(x, EPS), EPS * b.uniform(2))
    )
    p, q = (2 * z).softmax(1).chunk(2)
    js = torch.special.entr((p + q) / 2) - (torch.special.entr(p) + torch.special.entr(q)) / 2
    return F.cross_entropy(z, y) + js.sum(1).mean()


def cfa(b: Step) -> Tensor:
    last = [b.robust[b.epoch - 1, label] or [0.5] for label in b.y.tolist()]
    accuracy = torch.tensor([sum(outcomes) / len(outcomes) for outcomes in last])
    adv = b.attack_kl(b.net(b.x, "eval"), EPS * (0.3 + accuracy.view(-1, 1, 1, 1)))
    clean, attacked = b.net(b.x), b.net(adv)
    for label, predicted in zip(b.y.tolist(), attacked.argmax(1).tolist(), strict=True):
        b.robust[b.epoch, label].append(label == predicted)
    beta = 3 + 6 * accuracy
    return F.cross_entropy(clean, b.y, reduction="none").lerp(divergence(attacked, clean), beta / (1 + beta)).mean()


def gradalign(b: Step) -> Tensor:
    points = [b.x.clone().requires_grad_(), (b.x + EPS * b.uniform()).requires_grad_()]
    grads = torch.autograd.grad([F.cross_entropy(b.net(x, "train"), b.y) for x in points], points, create_graph=True)
    u, v = (F.normalize(g.flatten(1)) for g in grads)
    adv = Ball(b.x, EPS).step(b.x, grads[0].detach(), EPS)
    return F.cross_entropy(b.net(adv), b.y) + 0.2 * (1 - (u * v).sum(1).mean())


def pairing(b: Step) -> Tensor:
    start = (b.x + EPS * b.uniform()).clamp(0, 1).requires_grad_()
    before = b.net(start)
    (grad,) = torch.autograd.grad(F.cross_entropy(before, b.y), start, retain_graph=True)
    after = b.net((start.detach() + EPS * grad.sign()).clamp(0, 1))
    return F.cross_entropy(after, b.y) + 3 * F.mse_loss(after, before)


def gat(b: Step) -> Tensor:
    weight = 40 if b.progress >= 0.85 else 10
    clean = b.net(b.x)
    start = (b.x + 4 / 255 * b.uniform().sign()).clamp(0, 1).requires_grad_()
    noisy = b.net(start, "eval")
    cost = F.cross_entropy(noisy, b.y)
    if b.index % 2:
        cost = cost + weight * (clean.detach().softmax(1) - noisy.softmax(1)).square().sum(1).mean()
    (grad,) = torch.autograd.grad(cost, start)
    delta = ((start.detach() + EPS * grad.sign()).clamp(0, 1) - b.x).clamp(-EPS, EPS)
    attacked = b.net((b.x + delta).clamp(0, 1))
    return F.cross_entropy(clean, b.y) + weight * (clean.softmax(1) - attacked.softmax(1)).square().sum(1).mean()


def smoothadv(b: Step) -> Tensor:
    noises, eps = (0.25 * b.normal(2)).chunk(2), 0.5 * min(b.epoch + 1, 10) / 10

    def objective(a: Tensor) -> Tensor:
        return F.nll_loss(
            (sum(b.net(a + noise, "eval").softmax(1) for noise in noises) / 2).log(), b.y, reduction="none"
        )

    adv = pgd(objective, Ball(b.x, eps, l2=True), b.x, 2, eps)[-1].detach()
    return F.cross_entropy(b.net(torch.cat([adv + noise for noise in noises])), torch.cat([b.y, b.y]))


def sam(b: Step) -> Tensor:
    params = {name: p for name, p in b.net.state.items() if p.requires_grad}
    grads = torch.autograd.grad(F.cross_entropy(b.net(b.x), b.y), list(params.values()))
    scale = 0.05 / math.sqrt(sum(g.square().sum() for g in grads))
    moved = {name: p + scale * g for (name, p), g in zip(params.items(), grads, strict=True)}
    return F.cross_entropy(Net(b.net.state | moved, IMAGENET, 0.1)(b.x, "train"), b.y)


def train(name: str, case: dict, teacher_state: dict, attack_steps: int) -> dict:
    """Returns the losses and the final state of SGD on the case's batches."""
    state, steps = {key: decode(t) for key, t in case["state"].items()}, case["steps"]
    params = {key: p.requires_grad_() for key, p in state.items() if "running" not in key}
    average = {key: t.detach().clone() for key, t in state.items()}
    networks = (
        Net(state, IMAGENET, 0.1),
        Net({key: decode(t) for key, t in teacher_state.items()}, TEACHER, 0.1),
        Net(average, IMAGENET, 0.1),
    )
    optimizer, robust, losses = torch.optim.SGD(params.values(), LR), defaultdict(list), []
    for i, batch in enumerate(case["batches"]):
        x, second_view = (decode(batch[key]).clamp(0, 1) if key in batch else None for key in ("x", "view1"))
        step = Step(
            *networks,
            x,
            second_view,
            decode(batch["y"]).long(),
            decode(batch["keys"]),
            i,
            i // steps,
            i / (EPOCHS * steps),
            attack_steps,
            robust,
        )
        loss = globals()[name](step)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        losses.append(loss.item())
        for key, t in average.items():
            t.lerp_(state[key].detach(), 1 - DECAY)
    results = state | {f"ema.{key}": average[key] for key in params} | {"loss": torch.tensor(losses)}
    return {"tensors": {key: encode(t) for key, t in results.items()}}
