"""mp's networks in PyTorch. `mp bench` puts this text before that of step.py and attack.py."""

import re
import sys
from typing import Any

import torch
import torch.nn as nn
import torch.nn.functional as F

CLASSES = 100


def simplenet():
    return nn.Sequential(
        nn.Conv2d(3, 64, 7, 2, 3), nn.ReLU(inplace=True), nn.MaxPool2d(3, 2, 1),
        nn.Conv2d(64, 64, 1), nn.ReLU(inplace=True), nn.Conv2d(64, 64, 3, padding=1), nn.ReLU(inplace=True),
        nn.Conv2d(64, 256, 1), nn.ReLU(inplace=True), nn.MaxPool2d(3, 2, 1),
        nn.Conv2d(256, 128, 1), nn.ReLU(inplace=True), nn.Conv2d(128, 128, 3, padding=1), nn.ReLU(inplace=True),
        nn.Conv2d(128, 512, 1), nn.ReLU(inplace=True),
        nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(512, CLASSES),
    )


class Attention(nn.Module):
    def __init__(self, dim, heads):
        super().__init__()
        self.heads = heads
        self.qkv, self.proj = nn.Linear(dim, 3 * dim), nn.Linear(dim, dim)

    def forward(self, x):  # [B T D]
        b, t, d = x.shape
        q, k, v = self.qkv(x).view(b, t, 3, self.heads, d // self.heads).permute(2, 0, 3, 1, 4).unbind(0)
        return self.proj(F.scaled_dot_product_attention(q, k, v).transpose(1, 2).reshape(b, t, d))


class Block(nn.Module):
    def __init__(self, dim, heads, window, drop):
        super().__init__()
        self.window, self.drop = window, drop
        self.norm1, self.norm2 = nn.LayerNorm(dim), nn.LayerNorm(dim)
        self.attn = Attention(dim, heads)
        self.mlp = nn.Sequential(nn.Linear(dim, 4 * dim), nn.GELU(), nn.Linear(4 * dim, dim))

    def path(self, x):
        if self.drop == 0 or not self.training:
            return x
        keep = 1 - self.drop
        return x * x.new_empty((x.shape[0], 1, 1, 1)).bernoulli_(keep).div_(keep)

    def forward(self, x):  # [N H W D]
        n, h, w, d = x.shape
        y, p = self.norm1(x), self.window
        if p:
            y = y.view(n, h // p, p, w // p, p, d).transpose(2, 3).reshape(-1, p * p, d)
            y = self.attn(y).view(n, h // p, w // p, p, p, d).transpose(2, 3).reshape(n, h, w, d)
        else:
            y = self.attn(y.view(n, h * w, d)).view(n, h, w, d)
        x = x + self.path(y)
        return x + self.path(self.mlp(self.norm2(x)))


class SimpleViT(nn.Module):
    def __init__(self):
        super().__init__()
        self.patch = nn.Conv2d(3, 192, 16, 16)
        self.pos = nn.Parameter(torch.zeros(1, 8, 8, 192))
        self.blocks = nn.Sequential(*[Block(192, 4, 4 if i % 2 == 0 else 0, 0.1 * i / 3) for i in range(4)])
        self.head = nn.Linear(192, CLASSES)

    def forward(self, x):
        x = (self.patch(x).permute(0, 2, 3, 1) + self.pos).contiguous()
        return self.head(self.blocks(x).mean((1, 2)))


class BasicBlock(nn.Module):
    def __init__(self, cin, cout, stride):
        super().__init__()
        self.conv1, self.bn1 = nn.Conv2d(cin, cout, 3, stride, 1, bias=False), nn.BatchNorm2d(cout)
        self.conv2, self.bn2 = nn.Conv2d(cout, cout, 3, 1, 1, bias=False), nn.BatchNorm2d(cout)
        self.relu = nn.ReLU(inplace=True)
        self.downsample = None
        if stride != 1 or cin != cout:
            self.downsample = nn.Sequential(nn.Conv2d(cin, cout, 1, stride, bias=False), nn.BatchNorm2d(cout))

    def forward(self, x):
        y = self.bn2(self.conv2(self.relu(self.bn1(self.conv1(x)))))
        y += x if self.downsample is None else self.downsample(x)
        return self.relu(y)


def resnet18():
    stages, cin = [], 64
    for i, cout in enumerate([64, 128, 256, 512]):
        stages += [BasicBlock(cin, cout, min(i + 1, 2)), BasicBlock(cout, cout, 1)]
        cin = cout
    return nn.Sequential(
        nn.Conv2d(3, 64, 7, 2, 3, bias=False), nn.BatchNorm2d(64), nn.ReLU(inplace=True), nn.MaxPool2d(3, 2, 1),
        *stages, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(512, CLASSES),
    )


class Bottleneck(nn.Module):
    def __init__(self, cin: int, width: int, stride: int) -> None:
        super().__init__()
        cout = 4 * width
        self.branch = nn.Sequential(
            *conv_norm(cin, width, 1),
            nn.ReLU(inplace=True),
            *conv_norm(width, width, 3, stride),
            nn.ReLU(inplace=True),
            *conv_norm(width, cout, 1),
        )
        self.skip = nn.Identity() if cin == cout else nn.Sequential(*conv_norm(cin, cout, 1, stride))

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return self.branch(x).add_(self.skip(x)).relu_()


def conv_norm(cin: int, cout: int, kernel: int, stride: int = 1) -> list[nn.Module]:
    return [nn.Conv2d(cin, cout, kernel, stride, kernel // 2, bias=False), nn.BatchNorm2d(cout)]


def resnet50() -> nn.Module:
    cin = 64
    layers = [*conv_norm(3, cin, 7, 2), nn.ReLU(inplace=True), nn.MaxPool2d(3, 2, 1)]
    for width, blocks, stride in ((64, 3, 1), (128, 4, 2), (256, 6, 2), (512, 3, 2)):
        for block in range(blocks):
            layers.append(Bottleneck(cin, width, stride if block == 0 else 1))
            cin = 4 * width
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(cin, CLASSES))


def scenenet():
    layers, cin = [], 3
    for cout in (32, 64):
        layers += [nn.Conv2d(cin, cout, 3, 2, 1, bias=False), nn.BatchNorm2d(cout), nn.ReLU(inplace=True)]
        cin = cout
    for i, (cout, blocks) in enumerate([(64, 1), (128, 1), (256, 2), (384, 1)]):
        for j in range(blocks):
            stride = 2 if i > 0 and j == 0 else 1
            block = BasicBlock(cin, cout, stride)
            if block.downsample is not None:  # average, then project
                pool = nn.AvgPool2d(stride, ceil_mode=True, count_include_pad=False)
                block.downsample = nn.Sequential(pool, nn.Conv2d(cin, cout, 1, bias=False), nn.BatchNorm2d(cout))
            layers.append(block)
            cin = cout
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(cin, CLASSES))


def smallnet(activation: type[nn.ReLU | nn.SiLU] = nn.ReLU) -> nn.Module:
    layers, cin = [nn.Conv2d(3, 24, 3, padding=1, bias=False).requires_grad_(False), nn.BatchNorm2d(24), activation(True)], 24
    for cout in (64, 256, 256):
        layers += [nn.Conv2d(cin, cout, 3, padding=1, bias=False), nn.MaxPool2d(2), nn.BatchNorm2d(cout), activation(True)]
        layers += [nn.Conv2d(cout, cout, 3, padding=1, bias=False), nn.BatchNorm2d(cout), activation(True)]
        cin = cout
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(cin, CLASSES))


class PreActBlock(nn.Module):
    def __init__(self, cin: int, cout: int, stride: int, act: nn.Module, same: bool) -> None:
        super().__init__()
        pad = same and stride == 2
        self.norm = nn.Sequential(nn.BatchNorm2d(cin), act)
        self.branch = nn.Sequential(nn.ZeroPad2d((0, 1, 0, 1)) if pad else nn.Identity(), nn.Conv2d(cin, cout, 3, stride, int(not pad), bias=False),
                                    nn.BatchNorm2d(cout), act, nn.Conv2d(cout, cout, 3, 1, 1, bias=False))
        self.skip = nn.Conv2d(cin, cout, 1, stride, bias=False) if cin != cout else None

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        a = self.norm(x)
        return self.branch(a).add_(x if self.skip is None else self.skip(a))


def network(name: str) -> nn.Module:
    """One of NETWORKS, or a common CIFAR network by its name."""
    if name in NETWORKS:
        return NETWORKS[name]()
    if name == "resnet50":
        return resnet50()
    if name == "smallnet-silu":
        return smallnet(nn.SiLU)
    match = re.fullmatch(r"(dm-)?wrn-(\d+)-(\d+)(?:-silu)?|preactresnet18(?:-silu)?|cifar-resnet18|resnet(8|20|32|44|56|110)", name)
    if not match:
        raise SystemExit(f"{name} has no PyTorch definition to compare with: write it to a .safetensors file with mp export, and measure that")
    act, pre = nn.SiLU(True) if name.endswith("-silu") else nn.ReLU(True), "wrn" in name or "preact" in name
    cin, widths, count = 64, [64, 128, 256, 512], 2
    if depth := match[2] or match[4]:
        cin, widths, count = 16, [w * int(match[3] or 1) for w in (16, 32, 64)], (int(depth) - 2) // 6
    layers = [nn.Conv2d(3, cin, 3, 1, 1, bias=False)]
    for i, cout in enumerate(widths):
        for j in range(count):
            stride = 2 if i and not j else 1
            layers.append(PreActBlock(cin, cout, stride, act, bool(match[1])) if pre else BasicBlock(cin, cout, stride))
            cin = cout
    layers.insert(len(layers) if pre else 1, nn.Sequential(nn.BatchNorm2d(cin if pre else widths[0]), act))
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(cin, CLASSES))


def load_network(spec: dict[str, Any]) -> tuple[nn.Module, int]:
    """The built-in or exported network of a measurement, and its number of classes."""
    if spec.get("timm"):
        import timm

        return timm.create_model(spec["timm"], num_classes=CLASSES), CLASSES
    if not spec["model"].endswith(".safetensors"):
        return network(spec["model"]), CLASSES
    sys.path.insert(0, spec["package"])
    from mp_trainer.exported import load

    net = load(spec["model"])
    return net, net.described["classes"]


NETWORKS = {"simplenet": simplenet, "simplevit": SimpleViT, "resnet18": resnet18, "scenenet": scenenet, "smallnet": smallnet}
