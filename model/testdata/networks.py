"""Exports networks by mp_trainer.export, and writes the losses of ten of PyTorch's training steps beside each, which mp
must follow.

    build/venv/bin/python model/testdata/networks.py model/testdata/networks     # the small ones of this file
    python model/testdata/networks.py DIR torchvision timm                       # all of these libraries' usual ones
    python model/testdata/networks.py DIR torchvision/swin_t timm/vit_tiny_patch16_224
    MPTEST_NETWORKS=DIR go test ./model -run TestExportedNetworksTrainAsInPyTorch -v

Each network NAME is NAME.safetensors, with its first weights, and NAME.json with size, batch, rate and losses: plain
gradient descent on one batch, images and labels as in generate.py. Dropout and drop path are off, since their numbers
are mp's own. Deep networks amplify rounding from step to step, the more the longer the steps: large ones take steps
that lower the loss by about 0.01 each, or a tenth of these if it then rises.

--export-only leaves the training out; --keep leaves files alone that are there; --twice adds the losses of the same
steps with the images channels last, which show how closely PyTorch follows itself.
"""

import copy
import json
import os
import sys
import time

import torch
import torch.nn.functional as F
from generate import BATCH, STEPS, images
from torch import nn

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "python"))
from mp_trainer.export import ExportError, export

CLASSES = 10

TORCHVISION = """
resnet18 resnet50 resnext50_32x4d wide_resnet50_2 mobilenet_v2 mobilenet_v3_small mobilenet_v3_large efficientnet_b0
efficientnet_v2_s convnext_tiny densenet121 vgg11 vgg16_bn regnet_x_400mf regnet_y_400mf vit_b_16 swin_t swin_v2_t
alexnet squeezenet1_1 shufflenet_v2_x1_0 mnasnet0_5 googlenet inception_v3 maxvit_t
""".split()  # noqa: SIM905
TIMM = """
resnet18 resnet50 resnext50_32x4d wide_resnet50_2 mobilenetv2_100 mobilenetv3_small_100 mobilenetv3_large_100
efficientnet_b0 tf_efficientnetv2_b0 convnext_atto convnext_tiny densenet121 vgg11_bn regnetx_002 regnety_002
vit_tiny_patch16_224 vit_small_patch16_224 deit_tiny_patch16_224 swin_tiny_patch4_window7_224 resnetv2_50 seresnet50
ghostnet_100 mixer_s16_224 repvgg_a0
""".split()  # noqa: SIM905


class Convolutions(nn.Module):
    """Batch norms of other constants, residuals, channel attention, grouped and uneven convolutions,
    pools and parts.
    """

    def __init__(self):
        super().__init__()
        self.stem = nn.Sequential(
            nn.Conv2d(3, 8, 3, 2, 1, bias=False), nn.BatchNorm2d(8, eps=1e-3, momentum=0.01), nn.ReLU(inplace=True)
        )
        self.pool = nn.MaxPool2d(3, 2, 1, return_indices=True)
        self.a = nn.Conv2d(8, 8, 3, padding=1, groups=8)
        self.norm = nn.BatchNorm2d(8)
        self.squeeze, self.excite = nn.Conv2d(8, 4, 1), nn.Conv2d(4, 8, 1)
        self.b = nn.Conv2d(8, 8, (1, 5), padding=(0, 2))
        self.groups = nn.GroupNorm(2, 8)
        self.head = nn.Linear(16, CLASSES)

    def forward(self, x):
        x, _ = self.pool(self.stem(x))
        y = self.norm(self.a(x))
        y += x
        y = F.relu(y)
        y = y * torch.sigmoid(self.excite(F.silu(self.squeeze(y.mean((2, 3), keepdim=True)))))
        left, right = self.groups(self.b(y)).chunk(2, dim=1)
        y = torch.cat([F.hardswish(left), F.gelu(right, approximate="tanh"), F.avg_pool2d(y, 3, 1, 1)], 1)
        return self.head(F.adaptive_avg_pool2d(y, 1).flatten(1))


class Attention(nn.Module):
    """A vision transformer with a class token, PyTorch's own attention, and shifted windows with a table of relative
    positions.
    """

    def __init__(self):
        super().__init__()
        self.patch = nn.Conv2d(3, 16, 4, 4)
        self.token, self.positions = nn.Parameter(torch.zeros(1, 1, 16)), nn.Parameter(torch.randn(1, 65, 16) * 0.1)
        self.layer = nn.TransformerEncoderLayer(
            16, 2, 32, dropout=0.0, activation="gelu", batch_first=True, norm_first=True
        )
        self.table = nn.Parameter(torch.randn(49, 2) * 0.1)
        rows = torch.arange(4)
        at = torch.stack(torch.meshgrid(rows, rows, indexing="ij")).flatten(1)
        apart = at[:, :, None] - at[:, None, :] + 3
        self.register_buffer("index", apart[0] * 7 + apart[1])
        self.qkv, self.norm, self.head = nn.Linear(16, 48), nn.LayerNorm(16), nn.Linear(16, CLASSES)

    def forward(self, x):
        x = self.patch(F.avg_pool2d(x, 4)).flatten(2).transpose(1, 2)
        x = self.layer(torch.cat([self.token.expand(len(x), -1, -1), x], 1) + self.positions)
        y = (
            torch.roll(x[:, 1:].reshape(len(x), 8, 8, 16), (-2, -2), (1, 2))
            .view(len(x), 2, 4, 2, 4, 16)
            .transpose(2, 3)
            .reshape(-1, 16, 16)
        )
        q, k, v = self.qkv(y).view(-1, 16, 3, 2, 8).permute(2, 0, 3, 1, 4).unbind(0)
        mask = torch.zeros(16, 16)
        mask[:8, 8:] = -1
        mask[8:, :8] = -1
        scores = q @ k.transpose(-2, -1) * 8**-0.5 + self.table[self.index].permute(2, 0, 1) + mask
        y = (scores.softmax(-1) @ v).transpose(1, 2).reshape(len(x), -1, 16).mean(1)
        return self.head(self.norm(x[:, 0] + y))


class Tokens(nn.Module):
    """A block of timm's, which mp fuses, and what only looks alike: another GELU, a value with two uses, keys for
    queries.
    """

    def __init__(self):
        super().__init__()
        self.patch, self.norms = nn.Conv2d(3, 12, 8, 8), nn.ModuleList(nn.LayerNorm(12, eps=0.01) for _ in range(3))
        self.qkv, self.head = nn.Linear(12, 36), nn.Linear(12, CLASSES)
        self.a, self.b, self.c = nn.Linear(12, 12), nn.Linear(12, 12, bias=False), nn.Linear(12, 12)

    def forward(self, x):
        x = self.patch(x).flatten(2).transpose(1, 2)
        q, k, v = self.qkv(self.norms[0](x)).reshape(len(x), -1, 3, 2, 6).permute(2, 0, 3, 1, 4).unbind(0)
        y = F.scaled_dot_product_attention(q, k, v) + F.scaled_dot_product_attention(k, q, v)
        x = x + y.transpose(1, 2).flatten(2)
        y = self.c(F.gelu(self.b(F.gelu(self.a(self.norms[1](x)))), approximate="tanh"))
        return self.head(self.norms[2](x + y * F.gelu(y))[:, 0])


SMALL = {"convolutions": (Convolutions, 64), "attention": (Attention, 128), "tokens": (Tokens, 64)}


def build(name):
    """The network and its side: small images keep this quick."""
    torch.manual_seed(0)
    library, _, model = name.partition("/")
    size = (
        224
        if model == "maxvit_t"
        else 128
        if any(word in model for word in ("vit", "deit", "swin", "mixer", "inception"))
        else 64
    )
    if library == "torchvision":
        import torchvision

        extra = {"aux_logits": False, "init_weights": True} if model in ("googlenet", "inception_v3") else {}
        if model.startswith("vit"):
            extra = {"image_size": size}
        net = getattr(torchvision.models, model)(num_classes=CLASSES, **extra)
    elif library == "timm":
        import timm

        extra = {"img_size": size} if size > 64 else {}
        if "swin" in model:
            extra["window_size"] = 4
        net = timm.create_model(model, num_classes=CLASSES, **extra)
    else:
        make, size = SMALL[name]
        net = make()
    for module in net.modules():
        for rate in ("p", "drop_prob", "drop_rate", "dropout"):
            if isinstance(getattr(module, rate, None), float):
                setattr(module, rate, 0.0)
    return net, size


def descend(net, x, rate, steps=STEPS):
    """The losses of so many steps in the type and layout of x, and the rate.

    None for the rate: the first step is to lower the loss by 0.01.
    """
    net = copy.deepcopy(net).to(x.dtype).train()
    labels, found = torch.tensor([(37 * n + 11) % CLASSES for n in range(len(x))]), []
    weights = list(net.parameters())
    for step in range(steps):
        loss = F.cross_entropy(net(x), labels)
        found.append(loss.item())
        if step == steps - 1:
            break
        grads = torch.autograd.grad(loss, weights, allow_unused=True)
        if rate is None:
            rate = float(f"{0.01 / sum(float(g.double().square().sum()) for g in grads if g is not None):.1e}")
        with torch.no_grad():
            for w, g in zip(weights, grads, strict=True):
                if g is not None:
                    w -= rate * g
    return found, rate


def measure(net, size, small, twice):
    """What NAME.json has.

    float64 is several times as slow: of large networks three losses show that the gradients are the same.
    """
    batch = BATCH if small else 8 if size < 224 and any(isinstance(m, nn.BatchNorm2d) for m in net.modules()) else 2
    x = images(size, batch)
    losses, rate = descend(net, x, 0.01 if small else None)
    if not small and losses != sorted(losses, reverse=True):  # steps that overshoot amplify any rounding
        losses, rate = descend(net, x, rate / 10)
    found = {
        "size": size,
        "batch": batch,
        "rate": rate,
        "losses": losses,
        "losses_float64": descend(net, x.double(), rate, STEPS if small else 3)[0],
    }
    if twice:
        found["again"] = descend(net, x.contiguous(memory_format=torch.channels_last), rate)[0]
    return found


def main(out, *names):
    options = {n for n in names if n.startswith("--")}
    names = [n for n in names if n not in options] or list(SMALL)
    names = [
        m
        for n in names
        for m in {"torchvision": [f"torchvision/{m}" for m in TORCHVISION], "timm": [f"timm/{m}" for m in TIMM]}.get(
            n, [n]
        )
    ]
    os.makedirs(out, exist_ok=True)
    failed = 0
    for name in names:
        path, began = os.path.join(out, name.replace("/", "-")), time.time()
        keep = [end for end in (".safetensors", ".json") if "--keep" in options and os.path.exists(path + end)]
        net, size = build(name)
        if ".safetensors" not in keep:
            try:
                export(net, path + ".safetensors", size)
            except ExportError as error:
                print(f"{name}: {error}", flush=True)
                failed += 1
                continue
        if "--export-only" not in options and ".json" not in keep:
            found = measure(net, size, name in SMALL, "--twice" in options)
            with open(path + ".json", "w") as file:
                json.dump(found, file)
                file.write("\n")
        print(f"{name}: {time.time() - began:.0f} s", flush=True)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    torch.set_num_threads(1)
    main(*sys.argv[1:])
