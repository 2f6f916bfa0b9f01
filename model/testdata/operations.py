"""Exports a network whose outputs are one expression each, and writes PyTorch's values and image gradients in float64
next to it.

python model/testdata/operations.py DIR     # TestExportedOperationsMatchPyTorch runs this
"""

import json
import math
import os
import sys

import torch
import torch.nn.functional as F
from torch import nn

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "python"))
from mp_trainer.export import export
from mp_trainer.exported import load

SIZE, BATCH, K = 16, 6, 5

# z and w are floats [N K], m is [K K], p is [N 1 K K], y is labels [N], net has a parameter table [K K] and a buffer
# weights [K].
EXPRESSIONS = """
(z > w) * z + (z >= 0.1) * w + (z < w) * 0.5 + (z <= 0) + (y[:, None] == 1) + (y != w.argmin(1))[:, None]
((z > 0) & (w > 0)) * z + ((z > 0) | (w > 0)) * w + ((z > 0) ^ (w > 0)) + ~(z > 0)
torch.logical_and(z > 0, w > 0) * z + torch.logical_or(z > 0, w > 0) + torch.logical_xor(z > 0, w > 0) \
    + torch.logical_not(z > 0)
(z > 1).any(1) * z[:, 0] + (z > -1).all(1) + (z > 1).any() + (z > 1).all()
torch.where(z > 0, z, 0.1) + torch.where(w > 0, 0.3, z) + torch.where(z > w, 1.0, 0.25) + z.masked_fill(w > 0, w.mean())
(3 * z).round() * w + (3 * z).floor() + (3 * z).ceil() + (3 * z).trunc() + z.round(decimals=1) + z.sign()
z % 0.3 + z % (w.abs() + 0.5) + z.fmod(0.3) + (3 * z).long() // 2 + torch.div(z, 0.3, rounding_mode="trunc") \
    + y[:, None] % 2
z.clamp(w - 0.2, w + 0.3) + z.clamp(min=w) + z.clamp_max(2 * w) + torch.max(z, w) + torch.min(z, -w)
(5 * z).long() * w + (5 * z).int() / 4 + z.bool() + (5 * z.abs()).to(torch.uint8) + (z > 0).type_as(w) * w \
    + (z > 0).sum(1, keepdim=True, dtype=z.dtype)
z.half().to(w.dtype) * 8 + z.bfloat16().type_as(w)
z.max(1).values + z.min(1).values * z.min(1).indices + z.max() + w.min() + z.logsumexp(1) + z.var(1) \
    + z.std(1, unbiased=False)
z.gather(1, torch.stack([y, y, w.argmax(1)], 1)) + z.topk(3).values * z.topk(3, largest=False).indices
z.sort(1).values * z.argsort(1, descending=True) + z.scatter(1, y[:, None], -0.7)
(z / 9).tanh().erfinv() + z.expm1() + z.atan() + (z / 9).tanh().atanh() + 1.1**z + (w.abs() + 1) ** z \
    + z.lerp(w, 0.3) + z.lerp(w, z)
(z / (w > 0)).nan_to_num(0.0, 1.0, -1.0).detach() + (z / (w > 0)).isinf() + z.sqrt().isnan() + z.log().isfinite()
z.norm(dim=1) + z.norm(1, 1) + torch.linalg.norm(z, inf, 1) + torch.linalg.norm(z) + F.normalize(z)[:, 0]
z * torch.linalg.svdvals(m) + torch.linalg.matrix_norm(m, "nuc") + torch.linalg.norm(m, 2, (1, 0), True) \
    + m.norm("fro") + torch.linalg.matrix_norm(m, 1)
torch.zeros_like(z) + torch.ones_like(y)[:, None] * z + torch.full_like(z, 0.1) \
    + torch.full_like(z, True, dtype=torch.bool) + z.new_full((z.shape[0], 1), 0.7)
F.cross_entropy(z, y, reduction="none") + F.cross_entropy(w, y) + F.cross_entropy(z, y, reduction="sum", ignore_index=1)
F.cross_entropy(z, y, net.weights, label_smoothing=0.1, ignore_index=2) \
    + F.cross_entropy(w, y, label_smoothing=0.2, reduction="none")
F.cross_entropy(net.table, net.table.T.softmax(1), net.weights, label_smoothing=0.1) * z
F.nll_loss(z, y, reduction="none") + F.nll_loss(z[:, :, None] * w[:, None], y[:, None].expand(-1, K), net.weights)
F.kl_div(z, w.softmax(1), reduction="none") + F.kl_div(z, w, reduction="batchmean", log_target=True) \
    + F.mse_loss(z, w) + F.l1_loss(z, w, reduction="none")
F.one_hot(y, K) * z + F.cosine_similarity(z, w)[:, None] + F.cosine_similarity(z, w[:, :1], eps=3.0)[:, None]
net.table[y] * z + net.weights[y][:, None] + net.table[:, y - 2].T + net.table[y, w.argmax(1)][:, None] \
    + z[torch.arange(z.shape[0]), y][:, None]
z[:, [0, 0, -1]] * z[:, torch.tensor([[1, 2], [3, 3]])].sum((1, 2))[:, None] + z[y % 2][:, :3] / z.shape[0]
(y + y + torch.arange(3)[:, None]).T * z[:, :3] + F.embedding(y, net.table * z.mean(0), padding_idx=2)[:, :3]
z.frac() + torch.isclose(z, w, 0.3, 0.2) + ((40 * z).long() >> 2 << 1) \
    + z[:, None, :, None].squeeze() * torch._weight_norm(m, m[:, :1], 0)[1]
z.median(1, keepdim=True)[0] * z.kthvalue(2, 1)[1][:, None] + z.unfold(1, 3, 2).median(-1)[0].sum(1, keepdim=True) \
    + z * torch.heaviside(w.detach(), z.detach())
F.hardshrink(z) + F.softshrink(w, 0.3)
torch.addcmul(z, z, w, value=2) + z.clone().addcdiv_(w, w.exp()) + z.tile(2)[:, 3:8] \
    + torch.var_mean(z, 1, False, True)[0] + m.tril()[2] * m.diagonal()
z.cumsum(1) + z.sin().prod(1, True) + z.sin().tan() + (z.sin() / 2).acos() + z.sin().sinh() + w.sin().cosh() \
    + z.erfc() + z.sin().exp2() + z.hypot(w) + z.atan2(w)
z.scatter(1, y[:, None], w[:, :1]) + z.scatter_add(1, y[:, None].expand(-1, 2), w[:, :2]) \
    + z.index_add(1, torch.tensor([3, 3]), w[:, :2])
z.index_copy(1, torch.tensor([3, 0]), w[:, :2]) + F.bilinear(z, w, m[None]) \
    + F.conv_transpose1d(z[:, :, None], m[:, :, None])[:, :, 0]
F.interpolate(p, scale_factor=0.7, mode="bilinear") + F.interpolate(p, 3, mode="bicubic", antialias=True)
F.fold(F.unfold(p, 3, 1, 1, 2), K, 3, 1, 1, 2) + F.local_response_norm(p.transpose(1, 2), 2, 0.5).transpose(1, 2)
F.scaled_dot_product_attention(torch.cat([p, -p], 1), p, p, enable_gqa=True)
assign(z, y)
without_gradient(z, w)
write_without_gradient(z, w)
write_through_views(z, w)
binarize(z) * w + Spike.apply(z, w, 2.0) + Exp.apply(z) + Matmul.apply(z, net.table)
""".strip().splitlines()


class Binarize(torch.autograd.Function):
    @staticmethod
    def forward(ctx, x):
        ctx.save_for_backward(x)
        return x.sign()

    @staticmethod
    def backward(ctx, grad):
        grad = grad.clone()
        grad[ctx.saved_tensors[0].abs() > 1] = 0
        return grad


binarize = Binarize.apply


class Spike(torch.autograd.Function):
    @staticmethod
    def forward(x, threshold, sharpness):
        return (x > threshold).to(x.dtype)

    @staticmethod
    def setup_context(ctx, inputs, output):
        ctx.slope = torch.sigmoid(inputs[2] * (inputs[0] - inputs[1]))

    @staticmethod
    def backward(ctx, grad):
        return grad * ctx.slope, -grad, None


class Exp(torch.autograd.Function):
    @staticmethod
    def forward(ctx, x):
        y = x.exp()
        ctx.save_for_backward(y)
        return y

    @staticmethod
    def backward(ctx, grad):
        return grad * ctx.saved_tensors[0]


class Matmul(torch.autograd.Function):
    """Its backward is not elementwise, but it is the derivative."""

    @staticmethod
    def forward(ctx, a, b):
        ctx.save_for_backward(a, b)
        return a @ b

    @staticmethod
    def backward(ctx, grad):
        a, b = ctx.saved_tensors
        return grad @ b.T, a.T @ grad


def assign(z, y):
    z = z.clone()
    z[z > 0.5] = 0.25
    z[torch.arange(z.shape[0]), y] = -2.0
    return z * z + z.clone().gt_(0) * 0.5


def without_gradient(z, w):
    with torch.no_grad():
        scale = z.to(w.dtype).abs().amax(1, keepdim=True)
        with torch.enable_grad():
            kept = w * w
    with torch.autocast("cpu", enabled=False):
        return z / scale + kept + (z * w).detach() * z + (z + w).detach_()


def write_without_gradient(z, w):
    a, b = z + w, z - w
    with torch.no_grad():
        a.clamp_(-0.3, 0.3)
    b.detach().mul_(3).round_()
    c = 2 * z
    c.data = c.data.floor()
    return a * a + b * b + c * c * w.data


def write_through_views(z, w):
    a, table = z + w, torch.zeros(2, K, dtype=z.dtype)
    a[...].mul_(2)
    a[:, 1:3] = w[:, :2]
    a.flatten().add_(1)
    a.T.reshape(-1).zero_()  # a copy
    table[1] = z.mean(0)
    return a * table.sum(0)


class Expressions(nn.Module):
    def __init__(self):
        super().__init__()
        self.z, self.w, self.table = nn.Linear(3, K), nn.Linear(3, K), nn.Parameter(torch.randn(K, K))
        self.register_buffer("weights", torch.rand(K) + 0.5)

    def forward(self, images):
        pixel = 6 * images[:, :, 0, 0] - 3
        z, w = self.z(pixel), self.w(pixel)
        names = globals() | {
            "F": F,
            "inf": math.inf,
            "net": self,
            "z": z,
            "w": w,
            "m": self.table * z.mean(0),
            "y": (z * w).argmax(1),
        }
        names["p"] = z[:, None, :, None] * w[:, None, None]
        results = [eval(expression, names).reshape(z.shape[0], -1) for expression in EXPRESSIONS]
        return torch.stack([(r * torch.arange(1, r.shape[1] + 1)).sum(1) for r in results], 1)


def evaluate(net, images):
    """Each output [N], and the gradient of its sum at the first pixel [N 3]."""
    outputs = net.double()(images).unbind(1)
    return outputs, [torch.autograd.grad(output.sum(), images, retain_graph=True)[0][:, :, 0, 0] for output in outputs]


def main(folder):
    torch.manual_seed(0)
    net, path = Expressions(), os.path.join(folder, "operations")
    export(net, path + ".safetensors", SIZE)
    images = torch.rand(BATCH, 3, SIZE, SIZE, dtype=torch.float64, requires_grad=True)
    cases = []
    for expression, *results in zip(
        EXPRESSIONS, *evaluate(net, images), *evaluate(load(path + ".safetensors"), images), strict=True
    ):
        torch.testing.assert_close(
            results[2:], results[:2], rtol=1e-10, atol=1e-10, msg=f"mp_trainer.exported differs in {expression}"
        )
        cases.append(
            {"expression": expression, "values": results[0].tolist(), "gradient": results[1].flatten().tolist()}
        )
    with open(path + ".json", "w") as file:
        json.dump({"size": SIZE, "batch": BATCH, "images": images.flatten().tolist(), "cases": cases}, file)


if __name__ == "__main__":
    torch.set_num_threads(1)
    main(sys.argv[1])
