import copy
import json
import pathlib
import sys
import tempfile
import types
import unittest
import warnings

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import torch
import torch.nn.functional as F
from mp_trainer.export import ExportError, export
from mp_trainer.exported import SizeWarning, load
from safetensors import safe_open
from torch import nn


class Linear(torch.nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.head = torch.nn.Linear(3, 4)

    def logits(self, images: torch.Tensor) -> torch.Tensor:
        return self.head(images.mean((2, 3)))


class Several(Linear):
    def forward(self, images: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        return self.logits(images), images.mean((2, 3))


class FeaturesFirst(Linear):
    def forward(self, images: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        return images.mean((2, 3)), self.logits(images)


class Named(Linear):
    def forward(self, images: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"scores": self.logits(images)}


class Unknown(Linear):
    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return self.logits(images).lgamma()


class ByValue(Linear):
    def forward(self, images: torch.Tensor) -> torch.Tensor:
        y = self.logits(images)
        return y if y.sum() > 0 else -y


class Noise(Linear):
    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return self.logits(images) + torch.randperm(4)


class FixedPool(Linear):
    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return self.head(nn.functional.avg_pool2d(images, 32).permute(0, 2, 3, 1).reshape(-1, 3))


class Preprocessed(nn.Module):
    def __init__(self, f) -> None:
        super().__init__()
        torch.manual_seed(0)
        self.f, self.conv, self.head = f, nn.Conv2d(3, 4, 3, 2), nn.Linear(4, 2)

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return self.head(self.conv(self.f(images)).relu().mean((2, 3)))


def pooled(channels=3, **cfg):
    net = nn.Sequential(nn.Conv2d(channels, 4, 4, 4), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(4, 3))
    net.pretrained_cfg = cfg
    return net


def exported(net, **options):
    with tempfile.TemporaryDirectory() as folder:
        export(net, f"{folder}/net.safetensors", **options)
        with safe_open(f"{folder}/net.safetensors", "pt") as file:
            return json.loads(file.metadata()["mp.images"]), load(f"{folder}/net.safetensors")


class Input(unittest.TestCase):
    def test_comes_from_arguments_then_pretrained_cfg(self) -> None:
        cfg = {
            "input_size": (3, 224, 224),
            "crop_pct": 0.95,
            "interpolation": "bicubic",
            "mean": (0.5,) * 3,
            "std": (0.25,) * 3,
        }
        colors = {"channels": 3, "mean": [0.5] * 3, "std": [0.25] * 3}
        for net, options, want in (
            (pooled(), {}, {"channels": 3}),
            (
                pooled(1),
                {"size": 28, "channels": 1, "mean": [0], "std": [1]},
                {"side": 28, "channels": 1, "mean": [0], "std": [1]},
            ),
            (pooled(**cfg), {}, {"side": 224, "scale": "235", "interpolation": "bicubic", **colors}),
            (pooled(**cfg), {"size": 32}, {"side": 32, **colors}),
            (pooled(1, **cfg), {"size": 32}, {"side": 32, "channels": 1, "mean": [0.5], "std": [0.25]}),
        ):
            self.assertEqual(exported(net, **options)[0], want)

    def test_a_fixed_pool_takes_one_size(self) -> None:
        self.assertFalse(exported(FixedPool(), size=32)[1].described["any_side"])
        with self.assertRaisesRegex(ExportError, r"returns \[32, 4\] for 2 images.*give size"):
            exported(FixedPool())

    def test_a_graph_is_exact_at_every_size_that_it_accepts(self) -> None:
        for f, want in (
            (lambda x: F.pad(x, [x.shape[-1] % 2, 1] * 2), (True, None)),  # TensorFlow's SAME
            (lambda x: F.pad(x.sub_(0.5), [0, 1] * 2), (True, None)),
            (lambda x: F.pad(x, [0, -x.shape[-1] % 8] * 2), (True, 32)),
            (lambda x: F.interpolate(x, scale_factor=2) if x.shape[-1] < 48 else x, (False, None)),
            (lambda x: F.avg_pool2d(x, 2) if x.shape[-1] > 300 else x, (False, None)),
        ):
            net = Preprocessed(f)
            graph = exported(net, size=64)[1]
            self.assertEqual((graph.described["any_side"], graph.described.get("side_step")), want)
            for size in (45, 50) if want == (True, None) else (64,):
                images = torch.rand(1, 3, size, size)
                torch.testing.assert_close(graph(images), net(images.clone()))

    def test_a_loaded_network_keeps_its_sizes(self) -> None:
        for name, f, accepted, other in (
            ("one size", lambda x: x / x.shape[-1] * 64, 64, 96),
            ("steps", lambda x: F.pad(x, [0, -x.shape[-1] % 8] * 2), 96, 50),
        ):
            graph = exported(Preprocessed(f), size=64, mean=0, std=1)[1]
            with self.subTest(name):
                with self.assertWarnsRegex(SizeWarning, f"exported for 64 px.* for {other} px may be wrong"):
                    graph(torch.rand(1, 3, accepted, other))
                with warnings.catch_warnings(action="error", category=SizeWarning):
                    graph(torch.rand(1, 3, accepted, accepted))
                    again = exported(nn.Sequential(graph), size=64, mean=0, std=1)[1]
                for key in "any_side", "side_step":
                    self.assertEqual(again.described.get(key), graph.described.get(key))

    def test_a_transformer_has_the_size_that_it_was_built_for(self) -> None:
        net = pooled(input_size=(3, 224, 224), crop_pct=0.9, interpolation="bicubic", fixed_input_size=True)
        net[1].img_size = (16, 16)  # that of a later stage
        net[0].img_size = (32, 32)
        self.assertEqual(exported(net)[0], {"side": 32, "channels": 3})
        net.img_size = 224
        self.assertEqual(exported(net)[0]["scale"], "248")

    def test_the_advised_spectral_norm_agrees_with_the_power_iteration(self) -> None:
        class ExactSpectralNorm(nn.Module):
            def forward(self, weight):
                return weight / torch.linalg.svdvals(weight.flatten(1))[0]

        torch.manual_seed(0)
        net = pooled()
        iterated = copy.deepcopy(net)
        nn.utils.parametrize.register_parametrization(net[0], "weight", ExactSpectralNorm())
        nn.utils.parametrizations.spectral_norm(iterated[0], n_power_iterations=200)
        images = torch.randn(2, 3, 16, 16)
        torch.testing.assert_close(exported(net, size=16)[1](images), iterated(images))

    def test_a_compiled_network_keeps_its_input(self) -> None:
        images, loaded = exported(pooled(), size=32, mean=0.5, std=0.25)
        again = exported(torch.compile(loaded, backend="eager"))[0]
        self.assertEqual({key: again[key] for key in images}, images)

    def test_a_branch_for_a_range_of_sizes_is_found(self) -> None:
        class Ranged(nn.Module):
            def forward(self, x):
                return (x.square() if 200 < x.shape[-1] < 230 else x).mean((2, 3))

        graph = exported(nn.Sequential(Ranged(), nn.Linear(3, 3)), size=64)[1]
        self.assertFalse(graph.described["any_side"])

    def test_a_size_is_found_wherever_the_forward_pass_names_it(self) -> None:
        class Plain(nn.Module):
            def forward(self, x):
                return (x.square() if x.shape[-1] == 72 else x).mean((2, 3))

        class InSet(nn.Module):
            def forward(self, x):
                return (x.square() if x.shape[-1] in {72, 600} else x).mean((2, 3))

        class Decorated(nn.Module):
            forward = torch.autocast("cpu", enabled=False)(Plain.forward)

        class Nested(nn.Module):
            def forward(self, x):
                return (x.square() if all(n == 72 for n in x.shape[2:]) else x).mean((2, 3))

        class Inherited(Plain):
            def forward(self, x):
                return super().forward(x)

        class Helped(nn.Module):
            pool = Plain.forward

            def forward(self, x):
                return self.pool(x)

        for kind in InSet, Decorated, Nested, Inherited, Helped:
            with self.subTest(kind.__name__):
                described = exported(nn.Sequential(kind(), nn.Linear(3, 3)), size=32)[1].described
                self.assertEqual((described["any_side"], described.get("side_step")), (True, 32))

    def test_outputs_that_are_not_for_a_softmax_are_marked(self) -> None:
        one_logit, multi_label, headless = pooled().append(nn.Linear(3, 1)), pooled(), Preprocessed(torch.sin)
        multi_label.config, headless.head = (
            types.SimpleNamespace(problem_type="multi_label_classification"),
            nn.Identity(),
        )
        self.assertEqual(
            [exported(net, size=16)[0]["output"] for net in (one_logit, multi_label, headless)],
            ["sigmoid", "sigmoid", "features"],
        )

    def test_impossible_values_are_refused(self) -> None:
        for options, want in (
            ({"size": 8}, "16 to 1024"),
            ({"channels": 2}, "1 or 3"),
            ({"channels": 1}, "does not take images"),
            ({"mean": [0.5]}, "both"),
            ({"mean": [125, 123, 114], "std": [63, 62, 67]}, "divide by 255"),
            ({"size": 32, "resize": 28}, "resize=28"),
        ):
            with self.assertRaisesRegex(ExportError, want):
                exported(pooled(), **options)

    def test_probabilities_are_warned_of(self) -> None:
        for last in nn.Softmax(1), nn.Sigmoid():
            with self.assertWarnsRegex(UserWarning, f"probabilities.*{type(last).__name__.lower()}"):
                exported(pooled().append(last), size=16)


class Export(unittest.TestCase):
    def test_a_loaded_network_compiles_as_one_graph(self) -> None:
        torch.manual_seed(0)
        net = pooled().insert(1, nn.ReLU()).insert(2, nn.GELU("tanh"))  # in place, and with a keyword-only argument
        compiled, images = (
            torch.compile(exported(net, size=16)[1], backend="eager", fullgraph=True),
            torch.randn(2, 3, 16, 16),
        )
        torch.testing.assert_close(compiled(images), net(images))

    def test_the_batch_size_may_pass_through_int(self) -> None:
        net = Preprocessed(lambda x: x.view(int(len(x.flatten(0, 1)) / 3.0), -1, 16, 16))
        images = torch.randn(5, 3, 16, 16)
        torch.testing.assert_close(exported(net, size=16)[1](images), net(images))

    def test_the_first_element_of_a_tuple_is_the_logits(self) -> None:
        net = Several()
        images = torch.randn(5, 3, 16, 16)
        with warnings.catch_warnings(action="ignore"):
            torch.testing.assert_close(exported(net, size=16)[1](images), net(images)[0])

    def test_names_what_it_refuses_with_its_line(self) -> None:
        for net, wants in (
            (FeaturesFirst(), ["3 features before its 4 logits"]),
            (Named(), ["returns a dict"]),
            (Linear, ["not a class"]),
            (torch.jit._trace.trace(pooled(), torch.zeros(1, 3, 32, 32)), ["TorchScript"]),
            (Unknown(), ["lgamma(): calls lgamma"]),
            (pooled().append(nn.utils.parametrizations.spectral_norm(nn.Linear(3, 3))), ["layer 4 of", "svdvals"]),
            (pooled().append(nn.utils.spectral_norm(nn.Linear(3, 3))), ["layer 4 of", "svdvals"]),
            (ByValue(), ["in forward: return y if y.sum() > 0 else -y: ", "cannot follow ByValue"]),
            (Noise(), ["torch.randperm(4): draws random numbers"]),
        ):
            with tempfile.TemporaryDirectory() as folder, self.assertRaises(ExportError) as refused:
                export(net, f"{folder}/net.safetensors", 32)
            for want in wants:
                self.assertIn(want, str(refused.exception))


if __name__ == "__main__":
    unittest.main()
