"""Exports the large networks of `make gpu-steps` into a folder: python networks.py FOLDER."""

import pathlib
import sys

import torch
from torch import Tensor, nn

CLASSES = 4


class Residual(nn.Module):
    def __init__(self, branch: nn.Module, shortcut: nn.Module | None = None) -> None:
        super().__init__()
        self.branch, self.shortcut = branch, shortcut or nn.Identity()

    def forward(self, x: Tensor) -> Tensor:
        return self.branch(x) + self.shortcut(x)


def conv(a: int, b: int, kernel: int, stride: int = 1) -> nn.Module:
    return nn.Conv2d(a, b, kernel, stride, kernel // 2, bias=False)


def norm_relu(channels: int) -> list[nn.Module]:
    return [nn.BatchNorm2d(channels), nn.ReLU()]


def head(channels: int) -> list[nn.Module]:
    return [nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(channels, CLASSES)]


def resnet50() -> nn.Module:
    layers, a = [conv(3, 64, 7, 2), *norm_relu(64), nn.MaxPool2d(3, 2, 1)], 64
    for width, blocks in (64, 3), (128, 4), (256, 6), (512, 3):
        for i in range(blocks):
            b, stride = 4 * width, 2 if i == 0 and width > 64 else 1
            branch = [
                conv(a, width, 1),
                *norm_relu(width),
                conv(width, width, 3, stride),
                *norm_relu(width),
                conv(width, b, 1),
                nn.BatchNorm2d(b),
            ]
            shortcut = nn.Sequential(conv(a, b, 1, stride), nn.BatchNorm2d(b)) if i == 0 else None
            layers += [Residual(nn.Sequential(*branch), shortcut), nn.ReLU()]
            a = b
    return nn.Sequential(*layers, *head(a))


def wrn_28_10() -> nn.Module:
    layers, a = [conv(3, 16, 3)], 16
    for b in 160, 320, 640:
        for i in range(4):
            stride = 2 if i == 0 and b > 160 else 1
            branch = [*norm_relu(a), conv(a, b, 3, stride), *norm_relu(b), nn.Dropout(0.3), conv(b, b, 3)]
            layers.append(Residual(nn.Sequential(*branch), conv(a, b, 1, stride) if i == 0 else None))
            a = b
    return nn.Sequential(*layers, *norm_relu(a), *head(a))


class Attention(nn.Module):
    def __init__(self, width: int, heads: int) -> None:
        super().__init__()
        self.heads, self.qkv, self.out = heads, nn.Linear(width, 3 * width), nn.Linear(width, width)

    def forward(self, x: Tensor) -> Tensor:
        n, tokens, width = x.shape
        q, k, v = self.qkv(x).reshape(n, tokens, 3, self.heads, width // self.heads).permute(2, 0, 3, 1, 4).unbind(0)
        return self.out(nn.functional.scaled_dot_product_attention(q, k, v).transpose(1, 2).reshape(n, tokens, width))


class ViT(nn.Module):
    """ViT-S/16 with mean pooling."""

    def __init__(self, size: int, width: int = 384) -> None:
        super().__init__()
        self.patches, self.positions = (
            nn.Conv2d(3, width, 16, 16),
            nn.Parameter(0.02 * torch.randn(1, (size // 16) ** 2, width)),
        )
        self.blocks = nn.Sequential()
        for _ in range(12):
            self.blocks.append(Residual(nn.Sequential(nn.LayerNorm(width), Attention(width, 6))))
            self.blocks.append(
                Residual(
                    nn.Sequential(
                        nn.LayerNorm(width), nn.Linear(width, 4 * width), nn.GELU(), nn.Linear(4 * width, width)
                    )
                )
            )
        self.head = nn.Sequential(nn.LayerNorm(width), nn.Linear(width, CLASSES))

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.blocks(self.patches(x).flatten(2).transpose(1, 2) + self.positions).mean(1))


if __name__ == "__main__":
    sys.path.insert(0, str(pathlib.Path(__file__).parents[3] / "python"))
    from mp_trainer import export

    torch.manual_seed(0)
    for name, net, size in ("resnet-50", resnet50(), 128), ("vit-s-16", ViT(128), 128), ("wrn-28-10", wrn_28_10(), 32):
        export(net, f"{sys.argv[1]}/{name}.safetensors", size)
