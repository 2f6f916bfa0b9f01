"""SGD on PGD examples from the previous step's weights, with the narrow sums of allreduce/DESIGN.md.

Each update starts from the given state, so that rounding does not accumulate. Prints the relative errors of the given
updates: against this definition, and against versions without either option or with the other rounding of shards.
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


def sum_narrowly(shards, indices, rule, got):
    """With offsets, a dither rounds the result up or down. This returns the one of the two that is closer to got."""
    length = shards.shape[1] // BLOCK * BLOCK
    blocks = shards[:, :length].reshape(len(shards), -1, BLOCK)
    exponent = torch.frexp(blocks.abs().amax((0, 2))).exponent[:, None]
    unit = 2.0 ** (exponent + -exponent % rule["step"] - rule["bits"])
    if rule["offsets"]:
        offsets = (torch.tensor(indices)[:, None, None] + 0.5) / rule["shards"]
        total = (blocks / unit + offsets).floor().sum(0)
    else:
        total = (blocks / unit).round().sum(0)

    divisor = (total.abs().amax(1, keepdim=True) / rule["limit"]).ceil().clamp(min=1)
    result = (total / divisor).round()
    if rule["dither"]:
        result = (got[:length].reshape(-1, BLOCK) / unit / divisor).round()
        result = result.clamp((total / divisor).floor(), (total / divisor).ceil())
    return torch.cat([(result * divisor * unit).flatten(), shards[:, length:].sum(0)])


def flatten(run, tensors):
    flat = torch.zeros(run["length"])
    for name, offset in run["offsets"].items():
        flat[offset : offset + tensors[name].numel()] = tensors[name].flatten()
    return flat


def compute_shards(run, step, state, attacked_state):
    images = list(map(decode, step["images"]))
    all_labels = list(map(torch.tensor, step["labels"]))
    batch_size = sum(map(len, all_labels))
    attacked = attack(attacked_state, torch.cat(images), torch.cat(all_labels)).split(list(map(len, images)))
    shards = []
    for x, labels in zip(attacked, all_labels):
        own = {name: t.clone().requires_grad_(name in run["offsets"]) for name, t in state.items()}
        logits = Net(own, PIXELS, 0.1)(x)
        (F.cross_entropy(logits, labels, reduction="sum") / batch_size).backward()
        shards.append(flatten(run, {name: t.grad for name, t in own.items()}))
    return torch.stack(shards)


def compare(run):
    states = [{name: decode(t) for name, t in state.items()} for state in run["states"]]
    for i, step in enumerate(run["steps"]):
        previous = i - 1 if i % run["steps_per_epoch"] else i
        shards = compute_shards(run, step, states[i], states[previous])
        got = (flatten(run, states[i]) - flatten(run, states[i + 1])) / LR
        rule = run["rule"]
        references = {
            "defined": sum_narrowly(shards, step["shards"], rule, got),
            "wide": shards.sum(0),
            "rerounded": sum_narrowly(shards, step["shards"], rule | {"offsets": not rule["offsets"]}, got),
            "fresh": sum_narrowly(compute_shards(run, step, states[i], states[i]), step["shards"], rule, got),
        }
        yield {name: float((got - want).abs().sum() / want.abs().sum()) for name, want in references.items()}


if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    torch.set_num_threads(1)
    json.dump(list(compare(json.load(sys.stdin))), sys.stdout)
