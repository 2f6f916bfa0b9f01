"""SGD on PGD examples from the previous step's weights, with a sum of 16 bits that is returned in 8.

Each update starts from the given state, so that rounding does not accumulate. Prints the relative errors of the given
updates: against this definition, and against versions without either option.
"""

import json
import sys

import torch
import torch.nn.functional as F
from recipes import PIXELS, Net, decode

LR = 0.05
EPS = 8 / 255
BLOCK = 256


def attack(state, clean, labels):
    x = clean
    for _ in range(3):
        x = x.detach().requires_grad_()
        (gradient,) = torch.autograd.grad(F.cross_entropy(Net(state, PIXELS, 0.1)(x, "eval"), labels), x)
        x = (x + EPS / 2 * gradient.sign()).clamp(clean - EPS, clean + EPS).clamp(0, 1)
    return x.detach()


def sum_narrowly(shards):
    length = shards.shape[1] // BLOCK * BLOCK
    blocks = shards[:, :length].reshape(len(shards), -1, BLOCK)
    exponent = torch.frexp(blocks.abs().amax((0, 2))).exponent[:, None]
    unit = 2.0 ** (exponent - 15 + len(shards).bit_length())
    total = (blocks / unit).round().sum(0)
    divisor = (total.abs().amax(1, keepdim=True) / 127).ceil().clamp(min=1)
    return torch.cat([((total / divisor).round() * divisor * unit).flatten(), shards[:, length:].sum(0)])


def flatten(run, tensors):
    flat = torch.zeros(run["length"])
    for name, offset in run["offsets"].items():
        flat[offset : offset + tensors[name].numel()] = tensors[name].flatten()
    return flat


def compute_shards(run, step, state, attacked_state):
    batch_size = sum(map(len, step["labels"]))
    shards = []
    for x, labels in zip(map(decode, step["images"]), map(torch.tensor, step["labels"])):
        own = {name: t.clone().requires_grad_(name in run["offsets"]) for name, t in state.items()}
        logits = Net(own, PIXELS, 0.1)(attack(attacked_state, x, labels))
        (F.cross_entropy(logits, labels, reduction="sum") / batch_size).backward()
        shards.append(flatten(run, {name: t.grad for name, t in own.items()}))
    return torch.stack(shards)


def compare(run):
    states = [{name: decode(t) for name, t in state.items()} for state in run["states"]]
    for i, step in enumerate(run["steps"]):
        previous = i - 1 if i % run["steps_per_epoch"] else i
        shards = compute_shards(run, step, states[i], states[previous])
        references = {
            "defined": sum_narrowly(shards),
            "wide": shards.sum(0),
            "fresh": sum_narrowly(compute_shards(run, step, states[i], states[i])),
        }
        got = (flatten(run, states[i]) - flatten(run, states[i + 1])) / LR
        yield {name: float((got - want).abs().sum() / want.abs().sum()) for name, want in references.items()}


if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    torch.set_num_threads(1)
    json.dump(list(compare(json.load(sys.stdin))), sys.stdout)
