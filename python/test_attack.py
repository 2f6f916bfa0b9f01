"""Compares the user's own attacks, and those on the original pixels, with plain PyTorch and Pillow.

Needs mp on PATH.
"""

import csv
import os
import pathlib
import sys
import tempfile
import unittest
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import mp_trainer
import numpy as np
import torch
import torch.nn.functional as F
from mp_trainer import Shard, ce, export_method, pgd
from mp_trainer.export import ExportError
from PIL import Image
from safetensors import safe_open
from safetensors.torch import load_file, save_file
from torch import Tensor, nn

torch.set_num_threads(1)
VARIANTS = None if os.environ.get("MPTEST_LONG") else 1  # of norms and interpolations
SOURCE = pathlib.Path(__file__).resolve()
EPS, IMAGES = 4 / 255, 13  # In batches of six, the last has one image.


def build_network(classes: int) -> nn.Sequential:
    layers = [
        nn.Conv2d(3, 8, 3),
        nn.BatchNorm2d(8),
        nn.SiLU(),
        nn.AdaptiveAvgPool2d(2),
        nn.Flatten(),
        nn.Linear(32, 12),
        nn.Tanh(),
    ]
    return nn.Sequential(*layers, nn.Linear(12, classes)).eval()


def ascend(loss: Callable[[Tensor], Tensor], x: Tensor, steps: int) -> Tensor:
    adv = x
    for _ in range(steps):
        adv = adv.detach().requires_grad_()
        adv = (
            (adv + 2.5 * EPS / steps * torch.autograd.grad(loss(adv).sum(), adv)[0].sign())
            .clamp(x - EPS, x + EPS)
            .clamp(0, 1)
        )
    return adv.detach()


def drift(s: Shard, adv: Tensor, weight: float = 0.0) -> Tensor:
    logits = s.net(adv)
    with torch.no_grad():
        anchor = s.features(s.teacher(s.x))
    return ce(logits, s.y) + weight * (s.features(logits) - anchor).square().sum(1) / anchor.shape[1]


class OwnAttacks(unittest.TestCase):
    net: nn.Sequential
    teacher: nn.Sequential

    @classmethod
    def setUpClass(cls) -> None:
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        os.chdir(folder.name)
        torch.manual_seed(0)
        cls.net, cls.teacher = build_network(4), build_network(7)
        pixels = torch.randint(256, (IMAGES, 16, 16, 3), dtype=torch.uint8)
        x = pixels.permute(0, 3, 1, 2) / 255
        with torch.no_grad():  # so that every class is predicted
            cls.net[-1].bias -= cls.net(x).mean(0)
        for i, label in enumerate(cls.net(x).argmax(1).tolist()):
            os.makedirs(f"data/{label}", exist_ok=True)
            Image.fromarray(pixels[i].numpy()).save(f"data/{label}/{i}.png")
        mp_trainer.export(cls.net, "net.safetensors", 16, mean=[0, 0, 0], std=[1, 1, 1])
        with safe_open("net.safetensors", "pt") as file:  # The teacher has the same graph, and an export takes seconds.
            save_file(cls.teacher.state_dict(), "teacher.safetensors", file.metadata())
        cls.net, cls.teacher = cls.net.double(), cls.teacher.double()

    def attack(self, attack: Any, **options: Any) -> Any:
        defaults: dict[str, Any] = {"eps": "4/255", "precision": "fp64", "threads": 1, "batch_size": 6, "quiet": True}
        return mp_trainer.attack("net.safetensors", "data", attack, **(defaults | options))

    def perturb(self, attack: Any, **options: Any) -> tuple[Tensor, Tensor, Tensor]:
        """The clean images, their labels, and the adversarial images."""
        [self.row] = self.attack(attack, save="saved.safetensors", **options)
        saved = load_file("saved.safetensors")
        return saved["clean"].permute(0, 3, 1, 2).double() / 255, saved["labels"], saved["images"].double()

    def check(self, got: Tensor, want: Tensor) -> None:
        torch.testing.assert_close(got, want, rtol=0, atol=1e-7)

    def test_a_feature_loss_in_a_file_matches_pytorch(self) -> None:
        x, y, got = self.perturb(
            "bim", loss=f"{SOURCE}:drift", steps=3, teacher="teacher.safetensors", hyperparameters={"weight": 5}
        )

        def loss(a: Tensor) -> Tensor:
            return F.cross_entropy(self.net(a), y, reduction="none") + 5 * (
                self.net[:-1](a) - self.teacher[:-1](x)
            ).square().mean(1)

        self.check(got, ascend(loss, x, 3))
        self.assertEqual((self.row["attack"], self.row["settings"]["function_args"]), ("bim+drift", "weight=5.0"))
        loaded = mp_trainer.load("net.safetensors").double()
        self.check(drift(Shard(loaded, x, y, teacher=self.teacher, eps=EPS), got, 5), loss(got))

    def test_a_whole_attack_matches_pytorch(self) -> None:
        def mirrored(s: Shard, eps: float = 1.0, steps: int = 1) -> Tensor:
            return pgd(
                s,
                lambda a: -ce(s.net(torch.cat([a, a.flip(3)])), s.target_class.repeat(2)),
                eps,
                steps=steps,
                start="clean",
            )

        x, y, got = self.perturb(mirrored, steps=3, targeted="2")
        self.check(got, ascend(lambda a: (self.net(a).log_softmax(1) + self.net(a.flip(3)).log_softmax(1))[:, 2], x, 3))
        self.assertAlmostEqual(self.row["top1"], 100 * (self.net(got).argmax(1) == y).sum().item() / IMAGES)
        self.assertEqual((self.row["steps"], self.row["queries"]), (3, 6))

    def test_apgd_with_a_loss_equals_the_built_in_one(self) -> None:
        export_method(lambda s, adv: ce(s.net(adv.flip(3).flip(3)), s.y), "ce.json", kind="loss")
        for norm, eps, every_step in (("linf", "1/255", False), ("l2", 0.1, True), ("l1", 1, True))[:VARIANTS]:
            with self.subTest(norm):
                options = {"norm": norm, "eps": eps, "steps": 8, "restarts": 2, "every_step": every_step}
                self.check(self.perturb("apgd+ce.json", **options)[2], self.perturb("apgd-ce", **options)[2])

    def test_own_attacks_count_towards_the_worst_case(self) -> None:
        def even(s: Shard) -> Tensor:
            x = s.leaf(s.x)
            direction = s.grad(ce(s.net(x), s.y) * (1 - s.y % 2), x).sign()
            return s.x.add(direction.renorm(float("inf"), 0, s.eps) / s.eps, alpha=s.eps).clamp(0, 1)

        def odd(s: Shard, adv: Tensor) -> Tensor:
            return ce(s.net(adv), s.y) * (s.y % 2)

        rows = self.attack([even, ("fgsm", odd), "nfgsm"], eps="1/255", out="worst")
        with open("worst/images.csv", encoding="utf-8-sig") as file:
            fooled = {
                line["image"]
                for line in csv.DictReader(file)
                if line["after"] != line["class"] and line["attack"] != "nfgsm"
            }
        [worst] = rows.worst_cases
        self.assertEqual(worst["attacks"], ["even", "fgsm+odd"])
        self.assertAlmostEqual(worst["top1"], 100 * (1 - len(fooled) / IMAGES))
        self.assertLess(worst["top1"], min(rows[0]["top1"], rows[1]["top1"]))

    def test_several_norms_have_a_union(self) -> None:
        def own(s: Shard, adv: Tensor) -> Tensor:
            return ce(s.net(adv), s.y)

        threats = {"norm": ["linf", "l2"], "eps": ["1/255", 0.1]}
        rows = self.attack("fgsm", loss=own, **threats)
        [union] = rows.unions
        self.assertEqual([(t["norm"], t["eps"]) for t in union["threats"]], [("linf", 1 / 255), ("l2", 0.1)])

        with self.assertRaisesRegex(TypeError, "FILE.py:NAME"):
            self.attack(lambda s: pgd(s, lambda adv: own(s, adv), steps=1), **threats)

    def test_mistakes_are_explained(self) -> None:
        mistakes: list[tuple[str, Any, Callable[..., Any]]] = [
            ("after the shard", "loss", lambda s: ce(s.net(s.x), s.y)),
            ("does not depend on the adversarial images", "loss", lambda s, adv: ce(s.net(s.x), s.y)),
            ("pass a loss as --loss", "attack", lambda s: ce(s.net(s.x), s.y)),
            ('only the mode "eval"', "attack", lambda s: s.net(s.x, "train")),
            ("s.table exists only in training", "attack", lambda s: s.table("t")),
            ("depend on norm", "attack", lambda s: s.x * (s.norm == "l1")),
            ("depend on features", "loss", lambda s, adv: (f := s.features(s.net(adv))).sum(1) / f.shape[1]),
        ]
        for advice, kind, function in mistakes:
            with self.subTest(advice), self.assertRaisesRegex(ExportError, advice):
                export_method(function, "mistake.json", kind=kind, classes=4, channels=3, image_size=8)

    def test_original_pixels_are_resized_like_pillow(self) -> None:
        for name in ("bicubic", "bilinear", "nearest")[:VARIANTS]:
            with self.subTest(name):
                self.check_original_pixels(name)

    def check_original_pixels(self, name: str) -> None:
        def resize(x: Tensor) -> Tensor:
            for size in ((16, 48), (48, 48)):
                x = F.interpolate(x, size, mode=name.replace("nearest", "nearest-exact"), antialias=name != "nearest")
                x = x.clamp(0, 1) if name == "bicubic" else x
            return x[:, :, 8:41, 8:41]

        preprocessing: dict[str, Any] = {"val_size": 33, "scale": 48, "interpolation": name}
        x, y, got = self.perturb("fgsm", original_pixels=True, **preprocessing)
        image = Image.fromarray((255 * x[0]).round().byte().permute(1, 2, 0).numpy()).resize(
            (48, 48), Image.Resampling[name.upper()]
        )
        torch.testing.assert_close(
            255 * resize(x)[0].permute(1, 2, 0), torch.tensor(np.array(image))[8:41, 8:41].double(), rtol=0, atol=1.2
        )
        self.check(got, ascend(lambda a: F.cross_entropy(self.net(resize(a)), y), x, 1))
        self.assertEqual(self.row["settings"]["eps_size"], 16)
        evaluated = mp_trainer.evaluate("net.safetensors", "data", on="saved.safetensors", quiet=True, **preprocessing)
        self.assertAlmostEqual(evaluated["loss"], F.cross_entropy(self.net(resize(got)), y).item(), places=5)


if __name__ == "__main__":
    unittest.main()
