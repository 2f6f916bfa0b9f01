"""Prints muon.json: the changes that four steps of torch.optim.Muon make to flattened weights, for
TestMuonFollowsPyTorch.
"""

import json

import torch


def values(seed, shape):
    i = torch.arange(torch.Size(shape).numel(), dtype=torch.float64)
    return torch.sin(seed * (i * i + 3)).float().view(shape[0], -1)


changes = {}
for name, shape in {"conv": (4, 3, 3, 3), "tall": (12, 5), "wide": (5, 12)}.items():
    w = values(1, shape).requires_grad_()
    optimizer = torch.optim.Muon([w], lr=0.1, weight_decay=0.05, momentum=0.9)
    for step in range(4):
        w.grad = values(2 + step, shape)
        optimizer.step()
    changes[name] = [round(v, 4) for v in (w.detach() - values(1, shape)).flatten().tolist()]
print(json.dumps(changes))
