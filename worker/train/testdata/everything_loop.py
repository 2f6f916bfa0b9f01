"""The method of everything.py as a plain PyTorch loop in float64, for method_test.go. It does not use mp_trainer.

Standard input has the initial states and the batches. The answer has the losses and the final state.
"""

import json
import sys

import numpy as np
import torch
import torch.nn.functional as F
from recipes import IMAGENET, Ball, Net, decode, encode, kl, pgd

EPS, CLASSES, EPOCHS, LR, DECAY, SMOOTHING = 8 / 255, 10, 2, 0.05, 0.9, 0.1
TEACHER = (0.5, 0.4, 0.3), (0.2, 0.3, 0.4)  # its normalization


def splitmix(key: np.ndarray, position: np.ndarray) -> np.ndarray:
    z = key + (position + np.uint64(1)) * np.uint64(0x9E3779B97F4A7C15)
    z = (z ^ z >> np.uint64(30)) * np.uint64(0xBF58476D1CE4E5B9)
    z = (z ^ z >> np.uint64(27)) * np.uint64(0x94D049BB133111EB)
    return z ^ z >> np.uint64(31)


def unit_noise(keys: torch.Tensor, draw: int, *shape: int) -> torch.Tensor:
    stream = splitmix(~keys.numpy().view(np.uint64), np.array([draw], dtype=np.uint64))
    bits = splitmix(stream[:, None], np.arange(np.prod(shape), dtype=np.uint64)) >> np.uint64(11)
    return torch.from_numpy((bits + 0.5) / 2**53).view(-1, *shape)


def main(case: dict) -> dict:
    state, steps = {name: decode(t) for name, t in case["state"].items()}, case["steps"]
    params = {name: p.requires_grad_() for name, p in state.items() if "running" not in name}
    average = {name: t.detach().clone() for name, t in state.items()}
    teacher = Net({name: decode(t) for name, t in case["teacher"].items()}, TEACHER, 0.1)
    net, ema = Net(state, IMAGENET, 0.1), Net(average, IMAGENET, 0.1)
    table, seen, shifts, losses, penalties = torch.full((CLASSES,), 0.25), [], {}, [], []
    for step, batch in enumerate(case["batches"]):
        x, other, y, ids, keys = (decode(batch[name]) for name in ("x", "view1", "y", "ids", "keys"))
        x, other, y, ids = x.clamp(0, 1), other.clamp(0, 1), y.long(), ids.long().tolist()
        if step % steps == 0:
            for label in {label for label, _ in seen}:
                table[label] = np.mean([p for k, p in seen if k == label])
            seen, penalties = [], []

        fresh = EPS * (2 * unit_noise(keys, 0, 3, 1, 1) - 1)
        shift = torch.stack([shifts.get(i, row) for i, row in zip(ids, fresh, strict=True)])
        shifted, soft = (x + shift).requires_grad_(), (teacher(x, "eval") + ema(x, "eval")) / 2
        before = Net({name: t if name in params else t.clone() for name, t in state.items()}, IMAGENET, 0.1)
        (g,) = torch.autograd.grad(kl(before(shifted, "eval"), soft).sum(), shifted, create_graph=True)
        shifts |= dict(
            zip(ids, (shift + EPS * g.detach().sum((2, 3), keepdim=True).sign()).float().double(), strict=True)
        )

        eps = EPS * (0.5 + table[y]).view(-1, 1, 1, 1)
        ball = Ball(x, eps)
        start = ball.project(x + 0.001 * torch.special.ndtri(unit_noise(keys, 1, *x.shape[1:])))
        adv = pgd(lambda a: kl(net(a, "train"), teacher(a, "eval")), ball, start, 2, 1.25 * eps)[-1].detach()

        ascent = torch.autograd.grad(F.cross_entropy(net(adv), y), list(params.values()))
        scale = 0.05 * (1 + step / (EPOCHS * steps)) / torch.cat([d.flatten() for d in ascent]).norm()
        moved = Net(
            state | {name: p + scale * d for (name, p), d in zip(params.items(), ascent, strict=True)}, IMAGENET, 0.1
        )
        clean, logits = moved(other + 0.1 * torch.special.ndtri(unit_noise(keys, 2, 2, *x.shape[1:])[:, 1])), moved(adv)
        seen += zip(y.tolist(), logits.softmax(1)[range(len(y)), y].tolist(), strict=True)
        penalty = g.square().sum((1, 2, 3))
        penalties += penalty.tolist()
        loss = (
            F.cross_entropy(logits, y, label_smoothing=SMOOTHING)
            + 2 * kl(logits, clean).mean()
            + (1 + step // steps + step % 2) * penalty.mean()
        )
        losses.append(loss.item())
        grads = torch.autograd.grad(loss, list(params.values()))
        with torch.no_grad():
            for p, grad in zip(params.values(), grads, strict=True):
                p -= LR * grad
            for name, t in average.items():
                t.lerp_(state[name], 1 - DECAY)
    results = (
        state
        | {f"ema.{name}": average[name] for name in params}
        | {"loss": torch.tensor(losses), "penalty": torch.tensor([np.mean(penalties)])}
    )
    return {"tensors": {name: encode(t) for name, t in results.items()}}


if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    torch.set_num_threads(1)
    json.dump(main(json.load(sys.stdin)), sys.stdout)
