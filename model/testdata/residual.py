"""Writes residual/NAME.json: what PyTorch computes for the networks of package arch, in the format of generate.py
without runs.

Run from the repository's root:  build/venv/bin/python model/testdata/residual.py
"""

import os
from collections import OrderedDict

import generate
import torch.nn.functional as F
from torch import nn

CLASSES = generate.CLASSES = 10


def conv(cin, cout, kernel, stride=1):
    return nn.Conv2d(cin, cout, kernel, stride, kernel // 2, bias=False)


def named(**layers):
    return nn.Sequential(OrderedDict(layers))


def pooled():
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())


def stages(block, cin, widths, counts):
    for i, (cout, count) in enumerate(zip(widths, counts)):
        yield nn.Sequential(*[block(cout if j else cin, cout, 2 if i and not j else 1) for j in range(count)])
        cin = cout


class SameConv(nn.Conv2d):
    """3x3 with TensorFlow's SAME padding."""

    def __init__(self, cin, cout, stride):
        super().__init__(cin, cout, 3, stride, bias=False)

    def forward(self, x):
        before = 2 - self.stride[0]
        return super().forward(F.pad(x, (before, 1, before, 1)))


class PreAct(nn.Module):
    def __init__(self, act, raw, **layers):
        super().__init__()
        self.act, self.raw = act, raw
        for name, layer in layers.items():
            self.add_module(name, layer)

    def forward(self, x):
        norm1, conv1, norm2, conv2, *skip = self.children()
        a = self.act(norm1(x))
        return conv2(self.act(norm2(conv1(a)))) + (skip[0](x if self.raw else a) if skip else x)


class PostAct(nn.Module):
    def __init__(self, convs, skip, cin, cout, stride):
        super().__init__()
        self.depth, self.skip = len(convs), skip
        for i, c in enumerate(convs, 1):
            self.add_module(f"conv{i}", c)
            self.add_module(f"bn{i}", nn.BatchNorm2d(c.out_channels))
        self.add_module(
            skip, nn.Sequential(conv(cin, cout, 1, stride), nn.BatchNorm2d(cout)) if cin != cout else nn.Identity()
        )

    def forward(self, x):
        y = x
        for i in range(1, self.depth + 1):
            y = getattr(self, f"bn{i}")(getattr(self, f"conv{i}")(F.relu(y) if i > 1 else y))
        return F.relu(y + getattr(self, self.skip)(x))


def wrn(count, width):
    def block(a, b, s):
        return PreAct(
            F.relu,
            False,
            bn1=nn.BatchNorm2d(a),
            conv1=conv(a, b, 3, s),
            bn2=nn.BatchNorm2d(b),
            conv2=conv(b, b, 3),
            convShortcut=conv(a, b, 1, s) if a != b else None,
        )

    body = {
        f"block{i}": named(layer=s)
        for i, s in enumerate(stages(block, 16, [16 * width, 32 * width, 64 * width], [count] * 3), 1)
    }
    return named(
        conv1=conv(3, 16, 3),
        **body,
        bn1=nn.BatchNorm2d(64 * width),
        act=nn.ReLU(),
        pool=pooled(),
        fc=nn.Linear(64 * width, CLASSES),
    )


def dm_wrn(count, width):
    def block(a, b, s):
        return PreAct(
            F.silu,
            False,
            batchnorm_0=nn.BatchNorm2d(a),
            conv_0=SameConv(a, b, s),
            batchnorm_1=nn.BatchNorm2d(b),
            conv_1=conv(b, b, 3),
            shortcut=conv(a, b, 1, s) if a != b else None,
        )

    body = nn.Sequential(
        *[named(block=s) for s in stages(block, 16, [16 * width, 32 * width, 64 * width], [count] * 3)]
    )
    return named(
        init_conv=conv(3, 16, 3),
        layer=body,
        batchnorm=nn.BatchNorm2d(64 * width),
        act=nn.SiLU(),
        pool=pooled(),
        logits=nn.Linear(64 * width, CLASSES),
    )


def preactresnet18(raw, final):
    def block(a, b, s):
        return PreAct(
            F.relu,
            raw,
            bn1=nn.BatchNorm2d(a),
            conv1=conv(a, b, 3, s),
            bn2=nn.BatchNorm2d(b),
            conv2=conv(b, b, 3),
            shortcut=nn.Sequential(conv(a, b, 1, s)) if a != b else None,
        )

    body = {f"layer{i}": s for i, s in enumerate(stages(block, 64, [64, 128, 256, 512], [2] * 4), 1)}
    last = {"bn": nn.BatchNorm2d(512), "act": nn.ReLU()} if final else {}
    return named(conv1=conv(3, 64, 3), **body, **last, pool=pooled(), linear=nn.Linear(512, CLASSES))


def dm_preactresnet18():
    def block(a, b, s):
        return PreAct(
            F.silu,
            True,
            batchnorm_0=nn.BatchNorm2d(a),
            conv_2d_1=SameConv(a, b, s),
            batchnorm_1=nn.BatchNorm2d(b),
            conv_2d_2=conv(b, b, 3),
            shortcut=SameConv(a, b, s) if a != b else None,
        )

    body = {f"layer_{i}": s for i, s in enumerate(stages(block, 64, [64, 128, 256, 512], [2] * 4))}
    return named(
        conv_2d=conv(3, 64, 3),
        **body,
        batchnorm=nn.BatchNorm2d(512),
        act=nn.SiLU(),
        pool=pooled(),
        logits=nn.Linear(512, CLASSES),
    )


def cifar_resnet(widths, count, skip, head):
    def block(a, b, s):
        return PostAct([conv(a, b, 3, s), conv(b, b, 3)], skip, a, b, s)

    body = {f"layer{i}": s for i, s in enumerate(stages(block, widths[0], widths, [count] * 4), 1)}
    return named(
        conv1=conv(3, widths[0], 3),
        bn1=nn.BatchNorm2d(widths[0]),
        act=nn.ReLU(),
        **body,
        pool=pooled(),
        **{head: nn.Linear(widths[-1], CLASSES)},
    )


def resnet50():
    def block(a, b, s):
        return PostAct([conv(a, b // 4, 1), conv(b // 4, b // 4, 3, s), conv(b // 4, b, 1)], "downsample", a, b, s)

    body = {f"layer{i}": s for i, s in enumerate(stages(block, 64, [256, 512, 1024, 2048], [3, 4, 6, 3]), 1)}
    return named(
        conv1=conv(3, 64, 7, 2),
        bn1=nn.BatchNorm2d(64),
        act=nn.ReLU(),
        maxpool=nn.MaxPool2d(3, 2, 1),
        **body,
        pool=pooled(),
        fc=nn.Linear(2048, CLASSES),
    )


NETWORKS = {
    "wrn-16-1": lambda: wrn(2, 1),
    "dm-wrn-10-2-silu": lambda: dm_wrn(1, 2),
    "preactresnet18": lambda: preactresnet18(raw=False, final=True),
    "preactresnet18-rawskip-nobn": lambda: preactresnet18(raw=True, final=False),
    "dm-preactresnet18-silu": dm_preactresnet18,
    "cifar-resnet18": lambda: cifar_resnet([64, 128, 256, 512], 2, "shortcut", "linear"),
    "resnet20": lambda: cifar_resnet([16, 32, 64], 3, "downsample", "fc"),
    "resnet50": resnet50,
}

if __name__ == "__main__":
    here = os.path.dirname(os.path.abspath(__file__))
    for name, make in NETWORKS.items():
        generate.SIZES[name] = 32 if name == "resnet50" else 16
        generate.golden(name, make, [])
        os.renames(os.path.join(here, name + ".json"), os.path.join(here, "residual", name + ".json"))
