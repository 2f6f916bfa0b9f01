"""export keeps or refuses what changes gradients, and what is random.

model/testdata/operations.py has more of what it keeps.
"""

import inspect
import random
import unittest

import torch
import torch.nn.functional as F
from test_export import ExportError, exported
from torch import nn
from torch.utils.checkpoint import checkpoint


class Net(nn.Module):
    """Applies f(self, x) between two layers."""

    def __init__(self, f):
        super().__init__()
        torch.manual_seed(0)
        self.f, self.body, self.head = f, nn.Linear(3, 4), nn.Linear(4, 2)

    def forward(self, images):
        return self.head(self.f(self, self.body(images.mean((2, 3)))))


def function(forward, backward):
    methods = {
        "forward": staticmethod(lambda _, x: forward(x)),
        "backward": staticmethod(lambda _, grad: backward(grad)),
    }
    apply = type("Custom", (torch.autograd.Function,), methods).apply
    return lambda _, x: apply(x)


class Clamp(torch.autograd.Function):
    @staticmethod
    def forward(x, limit=50.0):
        return x.clamp(-limit, limit)

    @staticmethod
    def setup_context(ctx, inputs, output):
        _, ctx.limit = inputs

    @staticmethod
    def backward(ctx, grad):
        return grad, None


clamp = Clamp.apply


def hooked(hook):
    def f(_, x):
        if x.requires_grad:
            x.register_hook(hook)
        return x

    return f


def hook_on_grad_fn(_, x):
    if x.grad_fn:
        x.grad_fn.register_prehook(lambda grads: (2 * grads[0],))
    return x


def without_gradient(_, x):
    with torch.no_grad():
        return x.relu()


def seeded(_, x):
    torch.manual_seed(1)
    return x + torch.randn_like(x)


def counting(net, x):
    net.calls.add_(1)
    return x * net.calls


GLOBAL: Net = Net(lambda _, x: x * GLOBAL.head.bias.sum())


def convert(net):
    return exported(net, size=16, mean=0, std=1)[1]


class Gradients(unittest.TestCase):
    def test_a_backward_is_kept_where_the_check_cannot_see_it(self):
        net = Net(function(lambda x: x.clamp(-50, 50), lambda grad: grad))
        images = torch.full((2, 3, 16, 16), 1e4, requires_grad=True)  # only such images reach the clamp
        got, want = (torch.autograd.grad(m(images).sum(), images)[0] for m in (convert(net), net))
        self.assertTrue(want.any())
        torch.testing.assert_close(got, want)

    def test_a_backward_is_never_lost_through_an_alias(self):
        in_attribute = Net(lambda net, x: net.clamp(x))
        in_attribute.clamp, in_tuple = Clamp.apply, (Clamp.apply,)
        nets = {
            "none": Net(lambda _, x: Clamp.apply(x)),
            "global": Net(lambda _, x: clamp(x)),
            "attribute": in_attribute,
        }
        nets["tuple"] = Net(lambda _, x: in_tuple[0](x))
        for alias, net in nets.items():
            with self.subTest(alias):
                if alias == "tuple" and inspect.isbuiltin(Clamp.apply):
                    self.assertRaisesRegex(ExportError, "stored Clamp.apply", convert, net)
                else:
                    self.assertIn("with_gradient", [op for op, *_ in convert(net).described["values"]])

    def test_fake_quantization_keeps_values_and_gradients(self):
        def quantized(_, x):
            scales, zero_points = torch.tensor([0.1, 0.2, 0.03, 0.4]), torch.tensor([0, 3, -2, 1], dtype=torch.int32)
            return torch.fake_quantize_per_tensor_affine(x, 0.07, 9, 0, 15) + torch.fake_quantize_per_channel_affine(
                x, scales, zero_points, 1, -8, 7
            )

        net = Net(quantized)
        images = (3 * torch.randn(50, 3, 1, 1)).repeat(1, 1, 16, 16).requires_grad_()  # many are out of range
        got, want = convert(net)(images), net(images)
        torch.testing.assert_close(got, want)
        torch.testing.assert_close(torch.autograd.grad(got.sum(), images), torch.autograd.grad(want.sum(), images))

    def test_what_changes_no_gradient_is_dropped(self):
        net = Net(lambda net, x: hooked(lambda grad: None)(net, checkpoint(torch.sin, x, use_reentrant=True)))
        net.head.register_full_backward_hook(lambda *_: None)
        self.assertNotIn("with_gradient", [op for op, *_ in convert(net).described["values"]])

    def test_weights_without_a_gradient_are_not_trained(self):
        with torch.no_grad():  # the caller's mode does not matter
            self.assertEqual(
                [name for name, _ in convert(Net(without_gradient)).named_parameters()], ["head.weight", "head.bias"]
            )

    def test_frozen_weights_without_a_gradient_are_kept(self):
        net = Net(without_gradient)
        net.body.requires_grad_(False)
        net = convert(net)
        self.assertEqual((len(net.state_dict()), len(list(net.parameters()))), (4, 2))

    def test_a_hook_reads_the_trained_weights(self):
        net = Net(lambda _, x: x)
        net.gain = nn.Parameter(torch.zeros(()))
        net.body.register_forward_hook(lambda _module, _inputs, x: x * net.gain)
        self.assertEqual(dict(convert(net).named_parameters())["gain"], 0)

    def test_refusals(self):
        in_module, on_weight, counter = Net(lambda _, x: x), Net(lambda _, x: x), Net(counting)
        in_module.head.register_full_backward_pre_hook(lambda _, grads: (-grads[0],))
        on_weight.head.weight.register_hook(torch.neg)
        counter.register_buffer("calls", torch.tensor(0))
        zero_head = Net(lambda net, x: x if net.training else x.detach())
        nn.init.zeros_(zero_head.head.weight)
        for net, want in (
            (
                Net(function(torch.sign, lambda grad: grad.clamp(-1e3, 1e3))),
                r"line \d+.*cannot keep the backward of the autograd.Function Custom",
            ),
            (Net(function(lambda x: x.clamp(-50, 50).flip(1), lambda grad: grad.flip(1))), "cannot keep the backward"),
            (Net(hooked(lambda grad: grad.clamp(-1e3, 1e3))), r"line \d+.*backward hook changes a gradient"),
            (in_module, "backward hook changes a gradient"),
            (on_weight, "head.weight has a gradient hook"),
            (Net(hook_on_grad_fn), "another gradient for the images"),
            (counter, "changes an input, a parameter or a buffer in place"),
            (Net(lambda _, x: torch.fft.fft(x).real), r"line \d+.*calls fft_fft, which mp does not support"),
            (Net(lambda _, x: x + random.random()), "Python or NumPy"),
            (Net(lambda net, x: x if net.training else x.clamp(-50, 50)), "calls clamp only in evaluation"),
            (zero_head, "something else in evaluation"),
            (GLOBAL, "head.bias through a global variable"),
            (Net(seeded), "seeds PyTorch's generator"),
            (Net(lambda net, x: x if net.training else x + torch.rand_like(x)), "only in evaluation mode"),
            (Net(lambda net, x: x + torch.rand_like(x) if net.training else x), "something else in evaluation"),
        ):
            with self.subTest(want), self.assertRaisesRegex(ExportError, want):
                convert(net)


class Noise(unittest.TestCase):
    """export itself compares each network with its graph, given the same random numbers."""

    def test_noise_in_both_modes(self):
        def noisy(_, x):
            x = (
                x
                + 0.1 * torch.randn_like(x) * torch.rand(x.shape[0], 1)
                + torch.randn(4)
                + torch.empty_like(x).uniform_(-1, 2)
                + torch.normal(x, 0.5)
            )
            x = (
                x * torch.bernoulli(x.sigmoid())
                + torch.randint_like(x, 2, 5)
                + torch.randint(3, (x.shape[0], 1))
                + torch.empty_like(x).exponential_(2)
            )
            return F.dropout(x, 0.3, training=True)

        net, images = convert(Net(noisy)).eval(), torch.rand(8, 3, 16, 16)
        self.assertTrue(net.is_randomised)
        self.assertFalse(torch.equal(net(images), net(images)))

    def test_noise_in_training_only(self):
        def noisy(net, x):
            if not net.training:
                return x
            x = x * x.new_empty(x.shape[0], 1).bernoulli_(0.8).div_(0.8)  # drop path, as timm and transformers write it
            x = x.div(0.9) * (0.9 + torch.rand(x.shape[0], 1)).floor_()
            return x * torch.empty_like(x).bernoulli_(0.7) / 0.7 + torch.randn_like(x)

        net = convert(Net(noisy))
        self.assertFalse(net.is_randomised)
        self.assertEqual(
            [v[0] for v in net.described["values"] if v[0] in ("drop_path", "random")],
            ["drop_path", "drop_path", "random", "random"],
        )

    def test_dropout_of_a_tensor_whose_rows_are_no_samples(self):
        net = convert(
            Net(lambda net, x: F.dropout(x.T, 0.25, net.training).T + F.dropout(net.body.bias, 0.5, net.training))
        )
        self.assertEqual([v[2:] for v in net.described["values"] if v[0] == "random"], [["bernoulli", False]] * 2)


if __name__ == "__main__":
    unittest.main()
