"""Prints the loss scales and weights of torch.amp.GradScaler that TestScalerFollowsGradScaler expects."""

import math

import torch

w = torch.zeros(1, requires_grad=True)
optimizer = torch.optim.AdamW([w], lr=0.01, weight_decay=0)
scaler = torch.amp.GradScaler("cpu")
for i in range(2006):
    optimizer.zero_grad()
    scaler.scale((w * {0: math.inf, 1: math.nan, 4: -math.inf}.get(i, math.sin(i))).sum()).backward()
    scaler.unscale_(optimizer)
    torch.nn.utils.clip_grad_norm_([w], 0.5)
    scaler.step(optimizer)
    scaler.update()
    if i in (1, 2, 4, 5, 2003, 2004):
        print(f"{i}: {{{scaler.get_scale():.0f}, {w.item():.8g}}},")
