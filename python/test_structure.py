"""Runs modules as people write them through mp, and compares the results with PyTorch's.

Needs mp on PATH, torchvision, timm and peft.
"""

import collections
import copy
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import mp_trainer
import numpy as np
import peft
import timm
import torch
import torch.nn.functional as F
from mp_trainer import heads
from mp_trainer.export import ExportError, describe, export
from PIL import Image
from safetensors.torch import load_file, save_model
from torch import Tensor, nn
from torchvision.transforms import Normalize

RELEASED = pathlib.Path(__file__).resolve().parents[1] / "model/testdata/format1.safetensors"
SIZE, CLASSES, LR = 16, 3, 0.5
PIXELS = torch.randint(256, (6, SIZE, SIZE, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
IMAGES, LABELS = PIXELS.permute(0, 3, 1, 2) / 255, torch.arange(len(PIXELS)) % CLASSES
TRAIN = (
    "train data --model net.safetensors --threads 1 --workers 1 --shards 1 --http none "
    "--pictures=false --precision fp32 --fail-after 60s --epochs 1"
)
ONE_UPDATE = (
    f"--batch-size 6 --optimizer sgd --lr {LR} --schedule constant --warmup 0 --nesterov=false "
    "--weight-decay 0 --label-smoothing 0 --augment none"
)


class Net(nn.Module):
    """A module with the given forward and attributes. Tensors become buffers."""

    def __init__(self, function: Callable[[Any, Tensor], Any], **parts: Any) -> None:
        super().__init__()
        self.function = function
        for name, part in parts.items():
            (self.register_buffer if type(part) is Tensor else self.__setattr__)(name, part)

    def forward(self, x: Tensor) -> Any:
        return self.function(self, x)


def sequence(**layers: nn.Module) -> nn.Sequential:
    return nn.Sequential(collections.OrderedDict(layers))


def body(*more: nn.Module) -> nn.Sequential:
    return nn.Sequential(
        nn.Conv2d(3, 8, 4, 4), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten(), *more
    )


def sparse(threshold: float) -> Net:
    return Net(
        lambda m, x: x if m.threshold == 0 else x * (x > m.threshold * m.running_var),
        threshold=torch.tensor(threshold),
        running_var=torch.ones(1),
    )


def vit() -> Any:
    return timm.create_model(
        "deit_tiny_distilled_patch16_224",
        img_size=SIZE,
        patch_size=4,
        embed_dim=16,
        depth=1,
        num_heads=2,
        num_classes=CLASSES,
    )


class Case(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        os.chdir(folder.name)
        torch.manual_seed(0)
        torch.set_num_threads(1)
        for split in "train", "val":
            for i, pixels in enumerate(PIXELS):
                os.makedirs(f"data/{split}/c{i % CLASSES}", exist_ok=True)
                Image.fromarray(pixels.numpy()).save(f"data/{split}/c{i % CLASSES}/{i}.png")

    def mp(self, line: str, code: int = 0) -> str:
        done = subprocess.run(["mp", *line.split()], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, code, done.stderr)
        return " ".join(done.stderr.split())

    def export(self, net: nn.Module) -> None:
        export(net, "net.safetensors", SIZE, mean=0, std=1, resize=SIZE)

    def train(self, options: str = "", name: str = "run") -> dict[str, Tensor]:
        self.mp(f"{TRAIN} {ONE_UPDATE} --name {name} {options}")
        self.mp(f"checkpoint convert {name} {name}.pth --weights raw")
        return torch.load(f"{name}.pth")["state_dict"]

    def check_update(self, net: nn.Module, got: dict[str, Tensor]) -> None:
        """Compares every key and value of a state dict with those after one step in PyTorch."""
        net = copy.deepcopy(net)
        logits = net(IMAGES)
        F.cross_entropy(logits[0] if isinstance(logits, tuple) else logits, LABELS).backward()
        torch.optim.SGD(net.parameters(), LR).step()
        torch.testing.assert_close(got, net.state_dict(), rtol=1e-3, atol=2e-5)

    def check_gradcam(
        self, net: nn.Module, layer: nn.Module, to_grid: Callable[[Tensor], Tensor], options: str = ""
    ) -> None:
        outputs: list[Tensor] = []
        with layer.register_forward_hook(lambda _, __, y: outputs.append(y)):
            logits = net.eval()(IMAGES[:1].clone().requires_grad_())
        weights = to_grid(torch.autograd.grad(logits.max(), outputs)[0]).mean((2, 3), keepdim=True)
        want = (weights * to_grid(outputs[0])).sum(1, keepdim=True).relu().detach()
        out = tempfile.mkdtemp(dir=".")
        self.mp(
            "explain --checkpoint net.safetensors data/val/c0/0.png --method gradcam --threads 1 "
            f"--out {out} --maps {out}.safetensors {options}"
        )
        got = next(
            t for name, t in load_file(f"{out}.safetensors").items() if "gradcam" in name and t.shape == want.shape
        )
        self.assertGreater(float(want.max()), 0)
        torch.testing.assert_close(got.float(), want, rtol=0, atol=1e-3 * float(want.max()))


class Tensors(Case):
    def test_a_frozen_backbone_leaves_the_head_trainable(self) -> None:
        net = sequence(
            backbone=body().requires_grad_(False).eval(),
            head=nn.Sequential(nn.Linear(8, 8), nn.GELU(), nn.Linear(8, CLASSES)),
        )
        self.export(net)
        self.check_update(net, self.train())
        self.check_update(net, self.train("--freeze backbone", "flag"))

    def test_a_released_file_keeps_its_meaning(self) -> None:
        """108791f8 exported the network above, whose frozen backbone it took to mean all layers but the last."""
        before = load_file(shutil.copy(RELEASED, "net.safetensors"))
        self.assertEqual(
            [name for name, t in self.train().items() if not torch.equal(t, before[name])],
            ["head.2.bias", "head.2.weight"],
        )

    def test_shared_tensors_are_returned_under_every_name(self) -> None:
        base = body(nn.Linear(8, 10))
        net = Net(
            lambda m, x: m.fc(m.features(x)),
            base=base,
            features=base[:-1],
            fc=nn.Linear(8, CLASSES),
            device_marker=nn.Parameter(torch.empty(0)),
        )
        net.classifier, net.steps = net.fc, nn.Parameter(torch.tensor(7), requires_grad=False)
        net(IMAGES)  # so that the batch counter does not start at 0
        base[0].weight.requires_grad_(False)
        self.export(net)
        save_model(net, "one-name-each.safetensors")
        base[1].bias.requires_grad_(False)
        self.check_update(
            net, self.train("--ema 0.5 --init one-name-each.safetensors --freeze as-exported,features.1.bias")
        )
        loaded = mp_trainer.load("run")
        self.mp("checkpoint convert run best.pth --weights best")
        for state in torch.load("best.pth")["state_dict"], loaded.state_dict():
            net.load_state_dict(state)
            torch.testing.assert_close(net.eval()(IMAGES), loaded(IMAGES))
        os.remove("net.safetensors")
        self.mp("export run net.safetensors")
        self.check_gradcam(net, net.base[1], lambda y: y, "--layer features.1")  # otherwise fused with its ReLU

    def test_a_wrapper_takes_its_own_state_dict(self) -> None:
        colors = {"mean": torch.full((3, 1, 1), 0.4), "std": torch.full((3, 1, 1), 0.2)}
        net = nn.DataParallel(
            Net(lambda m, x: m.model((x - m.mean) / m.std), **colors, model=body(nn.Linear(8, CLASSES)))
        )
        self.export(net)
        net.module.model[0].reset_parameters()
        torch.save(net.module.state_dict(), "own.pth")
        self.check_update(net, self.train("--init own.pth"))
        self.mp("predict data/val/c0/0.png --model net.safetensors --checkpoint own.pth --embeddings features.npy")
        want = net.eval().module.model[:-1]((IMAGES[:1] - 0.4) / 0.2)
        torch.testing.assert_close(torch.from_numpy(np.load("features.npy")), want)

    def test_a_peft_model_trains_only_its_adapters(self) -> None:
        config = peft.LoraConfig(
            r=2,
            target_modules=["qkv", "fc1"],
            modules_to_save=["head", "head_dist"],
            bias="all",
            init_lora_weights=False,
        )
        net = peft.get_peft_model(vit(), config)
        self.export(net)
        trained = self.train()
        self.check_update(net, trained)
        self.check_gradcam(net, net.blocks[-1].norm1, lambda y: y[:, 2:].mT.unflatten(2, (4, 4)))
        net.load_state_dict(trained)

    def test_auxiliary_outputs_are_left_out(self) -> None:
        last = Net(
            lambda m, x: (m.fc(x), m.aux(x)) if m.training else m.fc(x),
            fc=nn.Linear(8, CLASSES),
            aux=nn.Linear(8, CLASSES),
        )
        with self.assertWarnsRegex(UserWarning, "auxiliary"):
            self.export(net := body(last))
        self.check_update(net, self.train())

    def test_a_batch_norm_over_the_tokens_gets_all_of_them(self) -> None:
        last = Net(
            lambda m, x: (x + m.norm(x * m.scalar))[:, 0] * m.scalar,
            norm=nn.BatchNorm1d(8),
            scalar=nn.Parameter(torch.tensor(2.0)),
        )
        self.export(net := nn.Sequential(nn.Conv2d(3, 8, 4, 4), nn.Flatten(2), last, nn.Linear(16, CLASSES)))
        self.check_update(net, self.train())


class Branches(Case):
    def test_branches_on_constants_are_followed_and_checked(self) -> None:
        net = nn.Sequential(Normalize([0.5] * 3, [0.25] * 3), sparse(0.2), sparse(0.0), body(nn.Linear(8, CLASSES)))
        with self.assertWarnsRegex(UserWarning, "mean=0, std=1"):
            export(net, "net.safetensors", SIZE, resize=SIZE)
        self.check_update(net, self.train())
        torch.save(net.state_dict() | {"2.threshold": torch.tensor(0.1)}, "other.pth")
        self.assertIn(
            "another value of 2.threshold",
            self.mp("predict data/val --model net.safetensors --checkpoint other.pth", 64),
        )

    def test_branches_on_changing_values_are_refused(self) -> None:
        def through_view(_: Any, x: Tensor) -> Tensor:
            t = torch.zeros(2)
            t[:1].add_(x.mean())
            return x if t.sum() < 100 else -x

        for name, function in {
            "view": through_view,
            "noise": lambda _, x: x if torch.rand(()) < 2 else -x,
            "statistic": lambda m, x: m.norm(x) if m.norm.running_var.sum() > 0 else x,
            "first call": lambda m, x: x if m.done else x * m.done.fill_(1),
        }.items():
            with self.subTest(name), self.assertRaises(ExportError):
                self.export(nn.Sequential(Net(function, norm=nn.BatchNorm2d(3), done=torch.zeros(())), nn.Flatten()))


class Heads(Case):
    def test_a_missing_head_is_added_after_the_hidden_layers(self) -> None:
        net = sequence(
            model=sequence(
                features=body(), classifier=nn.Sequential(nn.Linear(8, 5), nn.ReLU(), nn.Dropout(), nn.Identity())
            )
        )
        self.export(net)
        torch.testing.assert_close(heads.load("net.safetensors")(IMAGES), net.eval()(IMAGES))
        net.model.classifier[-1] = nn.Linear(5, CLASSES)
        net.load_state_dict(self.train())

    def test_heads_are_found_by_the_data_flow(self) -> None:
        for name, function, want in (
            ("hidden layer", lambda m, x: m.a(x).relu(), ([], None)),
            ("residual", lambda m, x: (y := m.a(x)) + m.b(y), ([], None)),
            ("offset per class", lambda m, x: m.a(x) + torch.arange(3), ([], None)),
            ("temperature", lambda m, x: m.a(x) / 2, (["1.a.weight"], None)),
            ("mean of two", lambda m, x: torch.stack([m.a(x), m.b(x)]).mean(0), (["1.a.weight", "1.b.weight"], True)),
            ("only element", lambda m, x: m.a(x[:, None])[:, 0], (["1.a.weight"], True)),
            ("optional activation", lambda m, x: m.act(m.a(x)), (["1.a.weight"], True)),
        ):
            with self.subTest(name):
                last = Net(function, a=nn.Linear(3, 3), b=nn.Linear(3, 3), act=nn.Identity())
                found = describe(nn.Sequential(Net(lambda _, x: x.mean((2, 3))), last), SIZE, 3)[0]["structure"]
                self.assertEqual(([head["weight"] for head in found.get("heads", [])], found.get("linear_head")), want)

    def test_a_head_needs_no_usual_names_or_layout(self) -> None:
        tensors = {
            "rows": nn.Parameter(torch.randn(4, 4)),
            "offsets": nn.Parameter(torch.randn(4)),
            "gain": nn.Parameter(torch.ones(4)),
        }
        last = Net(
            lambda m, x: (
                F.linear(x.permute(0, 2, 3, 1) * m.gain, m.rows, m.offsets).mean((1, 2), keepdim=True).view(-1, 4)
            ),
            **tensors,
        )
        self.export(net := nn.Sequential(nn.Conv2d(3, 4, 4, 4), last))
        mp_trainer.predict("net.safetensors", "data/val/c0/0.png", embeddings="features.npy")
        torch.testing.assert_close(torch.from_numpy(np.load("features.npy")), net[0](IMAGES[:1]).mean((2, 3)))
        trained = self.train("--linear-probe --epochs 2")
        self.assertEqual([len(trained[f"1.{name}"]) for name in tensors], [CLASSES, CLASSES, 4])

    def test_a_frozen_head_is_not_replaced(self) -> None:
        self.export(body(nn.Linear(8, 5).requires_grad_(False)))
        self.assertIn("would stay random", self.mp(TRAIN, 64))


class Maps(Case):
    def test_gradcam_of_shifted_windows_uses_the_last_feature_map(self) -> None:
        # [N 8 8 8]
        net = timm.models.SwinTransformer(
            SIZE, 2, num_classes=CLASSES, embed_dim=8, depths=(2,), num_heads=(2,), window_size=4
        )
        self.export(net)
        self.check_gradcam(net, net.norm, lambda y: y.permute(0, 3, 1, 2))
        self.assertIn(
            "has no layer",
            self.mp(
                "explain --checkpoint net.safetensors data/val --method gradcam --out o --layer layers.0.blocks.1.attn",
                64,
            ),
        )

    def test_a_hook_on_a_loaded_network_runs_or_raises(self) -> None:
        self.export(sequence(flatten=nn.Flatten(), fc=nn.Linear(3 * SIZE * SIZE, CLASSES)))
        net, calls = heads.load("net.safetensors"), []
        net.register_forward_hook(lambda *_: calls.append("network"))
        net.fc.weight.register_hook(lambda _: calls.append("weight"))
        net(IMAGES).sum().backward()
        self.assertEqual(calls, ["network", "weight"])
        for kind in "forward", "forward_pre", "backward", "full_backward", "full_backward_pre":
            with self.subTest(kind), self.assertRaisesRegex(RuntimeError, "would not run"):
                getattr(net.fc, f"register_{kind}_hook")(print)
        net.fc = nn.Linear(3 * SIZE * SIZE, 2)
        with net.fc.register_forward_hook(print), self.assertRaisesRegex(RuntimeError, "would not run"):
            net(IMAGES)


def build_partly_pretrained() -> nn.Module:
    """A network with fixed weights, and with initializations that cannot be inferred from their values."""
    net = body(nn.Linear(8, 8), nn.Tanh(), nn.Linear(8, CLASSES))
    state = net.state_dict()
    state["0.weight"].copy_(torch.arange(384).sin().view(8, 3, 4, 4))
    nn.init.orthogonal_(state["5.weight"])
    state["5.bias"].copy_(torch.from_numpy(np.random.rand(8)))
    return net


class Seeds(Case):
    def export_seeds(self, build: Any, seeds: Any) -> None:
        export(build, "net.safetensors", SIZE, mean=0, std=1, resize=SIZE, seeds=seeds)

    def test_each_seed_of_a_grid_starts_as_in_pytorch(self) -> None:
        self.export_seeds(build_partly_pretrained, [7, 2])
        self.assertNotIn("mp.seeds/7/0.weight", load_file("net.safetensors"))
        self.assertIn("only for the seeds 2, 7", self.mp(f"{TRAIN} --seed 3", 64))

        pathlib.Path("grid.yaml").write_text("grid:\n  seed: [2, 7]\n")
        self.mp(f"{TRAIN} {ONE_UPDATE} --job grid.yaml")
        for seed in 2, 7:
            (run,) = pathlib.Path("runs").glob(f"*seed{seed}*")
            self.mp(f"checkpoint convert {run} {seed}.pth --weights raw")
            torch.manual_seed(seed)
            np.random.seed(seed)
            self.check_update(build_partly_pretrained(), torch.load(f"{seed}.pth")["state_dict"])

        table = json.loads(subprocess.check_output(["mp", "runs", "table", "--json"]))
        self.assertEqual([row["count"] for row in table["rows"]], [2])

    def test_train_exports_the_seeds_of_a_constructor(self) -> None:
        def build() -> nn.Module:
            return nn.Sequential(nn.Flatten(), nn.Linear(3 * SIZE * SIZE, 2))

        pathlib.Path("grid.yaml").write_text("grid:\n  seed: [2, 7]\n")
        data = torch.rand(8, 3, SIZE, SIZE), torch.arange(8) % 2
        options: dict[str, Any] = {"epochs": 1, "lr": 1e-12, "ema": 0, "mean": 0, "std": 1, "threads": 1, "quiet": True}
        grid: Any = mp_trainer.train(data, build, job="grid.yaml", workers=1, http="none", **options)
        for run in grid["runs"]:
            torch.manual_seed(int(run["values"]["seed"]))
            want = build().state_dict()["1.weight"]
            torch.testing.assert_close(mp_trainer.load(run).state_dict()["1.weight"], want)

    def test_an_export_repeats_and_restores_the_generator(self) -> None:
        state = torch.get_rng_state()
        files = set()
        for _ in range(2):
            self.export_seeds(lambda: nn.Sequential(nn.Flatten(), nn.LazyLinear(CLASSES)), range(2))
            files.add(pathlib.Path("net.safetensors").read_bytes())

        self.assertEqual(len(files), 1)
        self.assertTrue(torch.equal(torch.get_rng_state(), state))

    def test_seeds_that_cannot_take_effect_are_rejected(self) -> None:
        net = nn.Sequential(nn.Flatten(), nn.Linear(3 * SIZE * SIZE, CLASSES))

        def build_with_random_constant() -> nn.Module:
            return Net(lambda m, x: m.net(x * m.scale), net=net, scale=torch.rand(1).item())

        for message, build, seeds in (
            ("a function that builds", net, range(2)),
            ("several integers", lambda: net, 5),
            ("between 0 and", lambda: net, [-1]),
            ("the same weights", lambda: net, range(2)),
            ("other layers or constants", build_with_random_constant, range(2)),
        ):
            with self.subTest(message), self.assertRaisesRegex(ExportError, message):
                self.export_seeds(build, seeds)


if __name__ == "__main__":
    unittest.main()
