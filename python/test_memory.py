"""Modules and data in memory, checked against PyTorch. Needs mp on PATH."""

import contextlib
import copy
import io
import os
import pathlib
import pickle
import stat
import subprocess
import sys
import tempfile
import time
import unittest
import warnings
from unittest import mock

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))
import mp_trainer
import numpy as np
import torch
from mp_trainer._hints import translate_error, translate_message
from mp_trainer._samples import Samples
from mp_trainer.export import ExportError, export
from mp_trainer.transform import Transform
from PIL import Image
from torch import nn
from torch.utils.data import (
    BatchSampler,
    ConcatDataset,
    DataLoader,
    Dataset,
    DistributedSampler,
    IterableDataset,
    RandomSampler,
    Subset,
    SubsetRandomSampler,
    TensorDataset,
    WeightedRandomSampler,
    default_collate,
)
from torchvision import datasets, models, transforms
from torchvision.transforms import v2
from tqdm import tqdm

SMALL = {"epochs": 2, "workers": 1, "http": "none", "pictures": False, "precision": "fp32", "fail_after": "60s"}


def setUpModule():
    folder = tempfile.TemporaryDirectory()
    unittest.addModuleCleanup(folder.cleanup)
    os.chdir(folder.name)
    os.mkdir("tmp")
    os.environ |= {"MP_THREADS": "1", "TMPDIR": os.path.abspath("tmp"), "XDG_CACHE_HOME": os.path.abspath("cache")}
    tempfile.tempdir = None
    torch.set_num_threads(1)


def make_problem(channels=3):
    """A linear classifier in eval mode, and images between the 8-bit levels that it classifies correctly."""
    torch.manual_seed(0)
    x = torch.rand(24, channels, 16, 16)
    net = nn.Sequential(nn.Flatten(), nn.Dropout(), nn.Linear(channels * 256, 5)).eval()
    with torch.no_grad():
        net[2].bias -= net(x).mean(0)
        return net, x, net(x).argmax(1)


def accuracy(net, x, y):
    return (net(x).argmax(1) == y).sum().item() / len(y)


@contextlib.contextmanager
def recording():
    """Yields a list that afterwards has the texts of the warnings."""
    texts = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        warnings.filterwarnings("ignore", ".*use of fork", DeprecationWarning)  # of the loaders with workers
        yield texts
    texts += [str(w.message) for w in caught]


class Pictures(Dataset):
    def __init__(self, x, y, transform=None):
        self.images = [transforms.functional.to_pil_image(image) for image in x]
        self.labels = y.tolist()
        self.transform = transform
        self.reads = 0

    def __len__(self):
        return len(self.images)

    def __getitem__(self, i):
        self.reads += 1
        return self.transform(self.images[i]) if self.transform else self.images[i], self.labels[i]


class Photos(Dataset):
    def __init__(self, dataset, steps):
        self.dataset = dataset
        self.tfms = steps

    def __len__(self):
        return len(self.dataset)

    def __getitem__(self, i):
        image, label = self.dataset[i]
        return self.tfms(image), label


class Wrapper(Dataset):
    def __init__(self, subset):
        self.subset = subset
        self.transform = None

    def __len__(self):
        return len(self.subset)

    def __getitem__(self, i):
        return self.subset[i]


def make_pillow_problem():
    """Like make_problem, with the images also as Pillow images, whose Exif tags specify a rotation."""
    net, x, y = make_problem()
    images = Pictures(x, y).images
    for image in images:
        image.getexif()[0x0112] = 6
    x = torch.stack([transforms.functional.to_tensor(image) for image in images])
    return net, images, x, net(x).argmax(1)


def make_folder(classes, images, labels):
    """An ImageFolder with the images whose class is not None."""
    folder = pathlib.Path(tempfile.mkdtemp(dir="."))
    for i, (image, label) in enumerate(zip(images, labels, strict=True)):
        if classes[label]:
            (folder / classes[label]).mkdir(exist_ok=True)
            image.save(folder / classes[label] / f"{i}.png")
    return datasets.ImageFolder(folder, transforms.ToTensor())


class Robustness(unittest.TestCase):
    def test_the_result_is_the_optimum_of_a_linear_model(self):
        net, x, y = make_problem()
        y[:3] = (y[:3] + 1) % 5
        eps = 0.004
        weight = net[2].weight.detach()
        direction = (weight[None] - weight[y][:, None]).sign().view(24, 5, 3, 16, 16)
        worst = (x[:, None] + eps * direction).clamp(0, 1).flatten(0, 1)
        robust = (net(worst).argmax(1).view(24, 5) == y[:, None]).all(1)
        self.assertTrue(0 < robust.sum() < 21)

        state = copy.deepcopy(net.train().state_dict())
        adversarial = mp_trainer.perturb(net, x, y, eps=eps, batch_size=7)
        got = mp_trainer.benchmark(net, TensorDataset(x, y), eps=eps)
        self.assertTrue(net[1].training)
        torch.testing.assert_close(net.state_dict(), state, rtol=0, atol=0)
        self.assertEqual(got, (21 / 24, robust.sum().item() / 24))
        self.assertTrue(torch.equal(net.eval()(adversarial).argmax(1) == y, robust))
        self.assertLess((adversarial - x).abs().max(), eps + 1e-7)
        self.assertTrue(torch.equal(adversarial[:3], x[:3]))
        self.assertEqual(list(pathlib.Path("tmp").glob("mp-*")), [])

    def test_the_result_has_the_format_of_the_input(self):
        net, x, y = make_problem(channels=1)
        x[:10] = (x[:10] * 255).round() / 255  # the file starts with bytes
        want = mp_trainer.perturb(net, x, y, eps=0.3, norm="L2", attack="pgd")
        self.assertAlmostEqual((want - x).flatten(1).norm(dim=1).max().item(), 0.3, delta=0.05)
        for convert in torch.Tensor.double, lambda t: t.permute(0, 2, 3, 1).numpy(), lambda t: t[:, 0]:
            got = mp_trainer.perturb(net, convert(x), y.tolist(), eps=0.3, norm="L2", attack="pgd")
            torch.testing.assert_close(got, convert(want), rtol=0, atol=0)

    def test_inexact_input_is_refused_with_the_remedy(self):
        net, x, y = make_problem()
        for images, labels, want in [
            (x * 255, y, "divide bytes by 255"),
            (x - 0.5, y, "remove any normalisation from the data"),
            (x * torch.nan, y, "values from nan"),
            (x.half(), y, r"x\.float\(\)"),
            ((x * 255).byte(), y, r"x\.float\(\) / 255"),
            (x.double() / 3, y, "round to float32"),
            (x[..., :15], y, "square"),
            (x, y[:5], "one label for each"),
            (x, y + 0.5, "index of a class"),
            (x, y + 5, "the model's 5 outputs"),
        ]:
            with self.subTest(want), self.assertRaisesRegex(mp_trainer.Error, want):
                mp_trainer.perturb(net, images, labels)

    def test_attacks_outside_the_threat_model_are_refused(self):
        net, x, y = make_problem()
        for function, options in [
            (mp_trainer.benchmark, {"attack": ["fast", "nfgsm"]}),
            (mp_trainer.benchmark, {"attack": None, "shared": "patch"}),
            (mp_trainer.perturb, {"attack": "nfgsm"}),
            (mp_trainer.perturb, {"attack": "course"}),
        ]:
            with self.subTest(options), self.assertRaisesRegex(mp_trainer.Error, 'threat model.*attack="fast"'):
                function(net, (x, y), **options)

    def test_a_model_file_does_not_crop_images_of_its_input_size(self):
        net, x, y = make_problem()
        export(net, "cropping.safetensors", size=16, resize=20, mean=0, std=1)
        self.assertEqual(mp_trainer.benchmark("cropping.safetensors", (x, y), attack="pgd", quiet=True).clean, 1)
        with self.assertWarnsRegex(UserWarning, 'enlarges them to 20 px.*scale="none"'):
            mp_trainer.evaluate("cropping.safetensors", (x, y), quiet=True)

    def test_a_list_of_attacks_gives_the_first_success(self):
        net, x, y = make_problem()
        options = {"eps": 0.006, "steps": 5, "batch_size": 7}
        first, second = (mp_trainer.perturb(net, x, y, attack=name, **options) for name in ("fgsm", "apgd-t"))
        resisted = [net(images).argmax(1) == y for images in (first, second)]
        is_second = resisted[0] & ~resisted[1]
        self.assertTrue(0 < is_second.sum() < resisted[0].sum() < len(x))
        got = mp_trainer.perturb(net, x, y, attack=["fgsm", "apgd-t"], **options)
        self.assertTrue(torch.equal(got, torch.where(is_second.view(-1, 1, 1, 1), second, first)))

    def test_each_image_moves_towards_its_own_target(self):
        net, x, y = make_problem()
        targets = (y + 1 + torch.arange(24) % 4) % 5
        gradient = torch.func.grad(lambda images: nn.functional.cross_entropy(net(images), targets))(x)
        want = (x - 0.03 * gradient.sign()).clamp(0, 1)
        got = mp_trainer.perturb(net, x, y, eps=0.03, attack="fgsm", targeted=targets, batch_size=7)
        torch.testing.assert_close(got, want)
        got = mp_trainer.perturb(net, x, eps=0.1, targeted=targets.tolist())
        self.assertTrue(torch.equal(net(got).argmax(1), targets))

        for wrong, text in (targets[:5], "5 targets for 24"), (targets + 1, "5 outputs"), (targets / 2, "integer"):
            with self.subTest(text), self.assertRaisesRegex(mp_trainer.Error, text):
                mp_trainer.benchmark(net, (x, y), targeted=wrong)

    def test_a_function_is_attacked_like_the_module_that_it_calls(self):
        net, x, y = make_problem()
        net = nn.Sequential(nn.BatchNorm2d(3), net)
        mean = torch.tensor([0.1, 0.0, -0.1]).view(3, 1, 1)
        want = mp_trainer.perturb(net, x, y, attack="fgsm", mean=0, std=0.5)
        state = copy.deepcopy(net.train().state_dict())
        got = mp_trainer.perturb(lambda images: (net((images + mean) * 2 - 2 * mean), None), x, y, attack="fgsm")
        self.assertTrue(torch.equal(got, want))
        self.assertTrue(net[0].training)
        torch.testing.assert_close(net.state_dict(), state, rtol=0, atol=0)

    def test_robustbench_gets_the_first_images_of_its_cifar(self):
        torch.manual_seed(0)
        pixels = torch.randint(256, (12, 3, 32, 32), dtype=torch.uint8)
        net = nn.Sequential(nn.Flatten(), nn.Linear(3072, 10))
        with torch.no_grad():
            net[1].bias -= net(pixels / 255).mean(0)
        labels = net(pixels / 255).argmax(1)
        labels[3:] = (labels[3:] + 1) % 10
        folder = pathlib.Path("bench/cifar-10-batches-py")
        with self.assertRaisesRegex(mp_trainer.Error, f"{folder}, which is missing"):
            mp_trainer.benchmark(net, dataset="cifar10", data_dir="bench")

        folder.mkdir(parents=True)
        (folder / "test_batch").write_bytes(
            pickle.dumps({"data": pixels.flatten(1).numpy(), "labels": labels.tolist()})
        )
        (folder / "batches.meta").write_bytes(pickle.dumps({"label_names": list("abcdefghij")}))
        with mock.patch("torchvision.datasets.cifar.check_integrity"):
            got = mp_trainer.benchmark(net, n_examples=4, data_dir="bench", threat_model="L2", eps=9, attack="fgsm")
        self.assertEqual(got, (3 / 4, 0))

    def test_only_a_surrogate_warns_of_transfer(self):
        net, x, y = make_problem()
        for surrogate in None, net:
            with recording() as warned:
                mp_trainer.perturb(net, x, y, attack="fab-t", steps=2, surrogate=surrogate)
            self.assertEqual("no transfer" in str(warned), surrogate is not None)

    def test_targeted_false_is_untargeted(self):
        net, x, y = make_problem()
        self.assertEqual(accuracy(net, mp_trainer.perturb(net, x, y, targeted=False), y), 0)
        self.assertEqual(mp_trainer.attack(net, (x, y), "fast", targeted=False)[0]["top1"], 0)

    def test_a_dataset_takes_separate_labels(self):
        net, x, y = make_problem()
        y[:3] = (y[:3] + 1) % 5
        self.assertTrue(torch.equal(mp_trainer.perturb(net, TensorDataset(x), y), mp_trainer.perturb(net, x, y)))
        for data, want in (TensorDataset(x, y), "labels of its own"), (DataLoader(x), "yield pairs"):
            with self.subTest(want), self.assertRaisesRegex(mp_trainer.Error, want):
                mp_trainer.perturb(net, data, y)

    def test_only_a_changed_module_is_exported_again(self):
        class Scaled(nn.Module):
            def __init__(self, net):
                super().__init__()
                self.net = net
                self.scale = 1.0

            def forward(self, images):
                return self.net(images) * self.scale

        net, x, y = make_problem()
        net = Scaled(net)
        changes = [(1, lambda: None), (0, lambda: None), (1, lambda: setattr(net, "scale", -1.0))]
        changes.append((1, lambda: net.net[2].weight.data.neg_()))
        for exports, change in changes:
            change()
            with mock.patch("torch.export.export", wraps=torch.export.export) as traced:
                got = mp_trainer.benchmark(net, (x, y), attack="fgsm")
            self.assertEqual(traced.call_count, exports)
            self.assertEqual(got.clean, accuracy(net.eval(), x, y))

    def test_only_eval_mode_matters(self):
        class Moody(nn.Module):
            def forward(self, images):
                return images * 2 if self.training else images.clamp(0.2, 0.8)

        net, x, y = make_problem()
        norm = nn.BatchNorm2d(3)
        norm.running_mean.fill_(0.01)
        net = nn.Sequential(Moody(), norm, net).train()
        got = mp_trainer.evaluate(net, (x, y))["loss"]
        self.assertAlmostEqual(got, nn.functional.cross_entropy(net.eval()(x), y).item(), places=5)

    def test_float_images_are_not_rounded(self):
        net, x, y = make_problem()
        with recording():
            adversarial = mp_trainer.perturb(net, x, y, attack="deepfool", eps=0.1)
        self.assertEqual(accuracy(net, adversarial, y), 0)
        self.assertGreater(accuracy(net, (adversarial * 255).round() / 255, y), 0.1)

        np.savez_compressed("floats.npz", x_test=adversarial.permute(0, 2, 3, 1).numpy(), y_test=y.numpy())
        self.assertEqual(mp_trainer.evaluate(net, "floats.npz", mean=0, std=1, batch_size=5)["top1"], 0)
        self.assertEqual(mp_trainer.benchmark(net, "floats.npz", attack="fgsm", batch_size=5).clean, 0)
        with self.assertWarnsRegex(UserWarning, "rounded to 8 bits to resize"):
            mp_trainer.evaluate(net, "floats.npz", mean=0, std=1, scale=20)


class Data(unittest.TestCase):
    def test_every_kind_of_data_gives_the_same_loss(self):
        net, x, y = make_problem()
        x = (x * 255).byte()
        y = y.clamp(max=2)  # the last outputs have no images
        net.classes = ["4", "3", "2", "1", "0"]
        normalize = transforms.Normalize([0.5, 0.4, 0.3], [0.2, 0.3, 0.4])
        want = nn.functional.cross_entropy(net(normalize(x / 255)), y).item()

        keywords = {"mean": normalize.mean, "std": normalize.std}
        normalized = Pictures(x, y, transforms.Compose([transforms.ToTensor(), normalize]))
        for name, (data, options) in {
            "Normalize": (normalized, {}),
            "Pillow": (Pictures(x, y), keywords),
            "bytes": ((x.permute(0, 2, 3, 1).numpy(), y.numpy()), keywords),
            "loader": (DataLoader(TensorDataset(x / 255, y), 5), keywords),
            "rows": ({"test": [{"img": image, "label": label} for image, label in Pictures(x, y)]}, keywords),
        }.items():
            with self.subTest(name), recording() as warned:
                self.assertAlmostEqual(mp_trainer.evaluate(net, data, **options)["loss"], want, places=4)
            self.assertEqual(warned, [])
        self.assertEqual(normalized.reads, len(x) + 12)  # the first image is compared with itself

    def test_common_normalising_datasets_give_the_loss_of_pytorch(self):
        net, x, y = make_problem()
        preset = models.ResNet18_Weights.DEFAULT.transforms(crop_size=16, resize_size=18)
        steps = [v2.ToImage(), v2.ToDtype(torch.float32, scale=True), v2.Normalize([0.5], [0.25]), v2.ToPureTensor()]
        for name, data in {
            "preset": Pictures(x, y, preset),
            "of load": Pictures(x, y, Transform({}, 16)),
            "concatenated": ConcatDataset([Pictures(x, y, v2.Compose(steps))] * 2),
            "another attribute": Photos(Pictures(x, y), v2.Compose(steps)),
            "wrapped with transform=None": Wrapper(Subset(Pictures(x, y, preset), range(12))),
        }.items():
            with self.subTest(name):
                images, labels = next(iter(DataLoader(data, len(data))))
                want = nn.functional.cross_entropy(net(images), labels).item()
                self.assertAlmostEqual(mp_trainer.evaluate(net, data, quiet=True)["loss"], want, places=4)

        with self.assertRaisesRegex(ValueError, "normalised differently"):
            mp_trainer.evaluate(net, Pictures(x, y, preset) + Pictures(x, y, transforms.ToTensor()))

    def test_a_recorded_input_that_replaces_the_datasets_gets_warnings(self):
        _, x, y = make_problem()
        net = nn.Sequential(nn.Conv2d(3, 5, 3), nn.AdaptiveAvgPool2d(1), nn.Flatten()).eval()
        net.pretrained_cfg = {"input_size": (3, 32, 32), "mean": (0.4, 0.4, 0.4), "std": (0.2, 0.2, 0.2)}
        data = Pictures(x, y, transforms.Compose([transforms.ToTensor(), transforms.Normalize(0.5, 0.25)]))
        with recording() as warned:
            mp_trainer.evaluate(net, data, quiet=True)
        for advice in r"pass mean=\[0.5\], std=\[0.25\]", "pass val_size=16":
            self.assertRegex("\n".join(warned), advice)

        images, labels = next(iter(DataLoader(data, len(data))))
        got = mp_trainer.evaluate(net, data, mean=[0.5], std=[0.25], val_size=16, quiet=True)
        self.assertAlmostEqual(got["loss"], nn.functional.cross_entropy(net(images), labels).item(), places=4)

    def test_a_recorded_input_that_changes_pixel_values_gets_warnings(self):
        _, x, y = make_problem()
        net = nn.Sequential(nn.Conv2d(3, 5, 3), nn.AdaptiveAvgPool2d(1), nn.Flatten()).eval()
        net.pretrained_cfg = {"input_size": (3, 32, 32), "mean": (0.4, 0.4, 0.4), "std": (0.2, 0.2, 0.2)}
        with recording() as warned:
            mp_trainer.evaluate(net, (x, y), quiet=True)
        for advice in "pass mean=0, std=1", "pass val_size=16":
            self.assertRegex("\n".join(warned), advice)

        with recording() as warned:
            got = mp_trainer.evaluate(net, (x, y), mean=0, std=1, val_size=16, quiet=True)
        self.assertNotRegex("\n".join(warned), "records")
        self.assertAlmostEqual(got["loss"], nn.functional.cross_entropy(net(x), y).item(), places=4)

    def test_the_transform_takes_bytes(self):
        transform = Transform({}, 16)
        pixels = torch.randint(256, (3, 20, 30), dtype=torch.uint8)
        for image in pixels, pixels[:1]:
            want = transform(transforms.functional.to_pil_image(image))
            torch.testing.assert_close(transform(image), want)
            torch.testing.assert_close(transform(image.permute(1, 2, 0).numpy()), want)
        with self.assertRaisesRegex(TypeError, "pixels=True"):
            transform(pixels / 255)

    def test_shifted_labels_get_a_warning(self):
        net, images, _, y = make_pillow_problem()
        names = ["a", "b", "c", "d", "e"]
        for own, folders, want in [
            (names, [None, "b", "c", "d", "e"], "class b has label 0 in the dataset, but is output 1"),
            (names, [None, None, "C", None, None], "class C has label 0 in the dataset, but is output 2"),
            (list("01234"), ["0", "1", None, "3", "4"], "class 3 has label 2"),
            (None, [None, "b", "c", "d", "e"], "classes differ in number from the 5 outputs"),
            (names, ["a", "b", "c", "d", None], "^$"),
        ]:
            net.classes = own
            with self.subTest(folders):
                with recording() as warned:
                    mp_trainer.evaluate(net, make_folder(folders, images, y))
                self.assertRegex("\n".join(warned), want)

    def test_splits_must_number_their_classes_alike(self):
        net, images, _, y = make_pillow_problem()
        val = make_folder([None, *"bcde"], images, y)
        with self.assertRaisesRegex(mp_trainer.Error, "class b has label 0 in split val, but 1"):
            mp_trainer.train(make_folder("abcde", images, y), net, val_data=val, **SMALL)

    def test_a_wrapper_has_the_names_of_its_labels(self):
        class Relabeled(Dataset):
            def __init__(self, dataset, labels):
                self.dataset = dataset
                self.labels = labels
                self.kept = [i for i in range(len(dataset)) if dataset[i][1] in labels]

            def __len__(self):
                return len(self.kept)

            def __getitem__(self, i):
                image, label = self.dataset[self.kept[i]]
                return image, self.labels[label]

        folder = make_folder("abc", make_pillow_problem()[1], [0, 1, 2] * 8)
        unchanged = Relabeled(Subset(folder, range(1, 24)), {0: 0, 1: 1, 2: 2})
        named = Relabeled(folder, {1: 0, 2: 1})
        named.classes = ["b", "c"]
        for name, data, want in (
            ("unchanged", DataLoader(Subset(unchanged, range(4))), ["a", "b", "c"]),
            ("selected", Relabeled(folder, {1: 0, 2: 1}), None),
            ("swapped", DataLoader(Relabeled(folder, {0: 0, 1: 2, 2: 1})), None),
            ("merged", Relabeled(folder, {0: 0, 1: 1, 2: 1}), None),
            ("with its own names", Subset(named, range(4)), ["b", "c"]),
            ("with a transform", Wrapper(Subset(folder, range(4))), ["a", "b", "c"]),
            ("concatenated", ConcatDataset([Subset(folder, range(4)), folder]), ["a", "b", "c"]),
        ):
            with self.subTest(name):
                self.assertEqual(Samples(data).classes, want)

        with self.assertWarnsRegex(UserWarning, "label 0 is a in one part of the ConcatDataset, but b in another"):
            self.assertIsNone(Samples(ConcatDataset([folder, named])).classes)

    def test_renumbering_is_found_in_interleaved_classes(self):
        class Merged(Wrapper):
            def __getitem__(self, i):
                return self.subset[i][0], 0

        interleaved = TensorDataset(torch.zeros(3200, 1), torch.arange(3200) % 2)
        interleaved.classes = ["a", "b"]
        self.assertEqual(Samples(Wrapper(interleaved)).classes, ["a", "b"])
        self.assertIsNone(Samples(Merged(interleaved)).classes)

    def test_names_beyond_the_labels_get_a_warning(self):
        data = Pictures(torch.rand(24, 3, 16, 16), torch.arange(24) % 2)
        data.classes = ["plane", "car", "cat", "dog"]
        with recording() as warned:
            mp_trainer.train(data, "resnet8", dry_run=True, runs="dry")
        self.assertRegex("\n".join(warned), "names 4 classes, but its labels end at 1, which is car")

    def test_pillow_images_are_rotated_only_on_request(self):
        net, images, x, y = make_pillow_problem()
        self.assertLess((mp_trainer.perturb(net, images, y, eps=1e-4) - x).abs().max(), 1.01e-4)
        for options, want in ({}, y), ({"orientation": "exif"}, net(x.rot90(-1, (2, 3))).argmax(1)):
            with self.subTest(options):
                self.assertEqual(mp_trainer.evaluate(net, (images, want), mean=0, std=1, **options)["top1"], 100)
                rows = mp_trainer.predict(net, images, mean=0, std=1, **options)
                self.assertEqual([row["labels"][0] for row in rows], want.tolist())

    def test_pillow_images_need_no_particular_label(self):
        net, images, x, y = make_pillow_problem()
        labeled = [(image, label) for image, label in zip(images, y.tolist(), strict=True) if label > 0]
        with self.subTest("no label 0"):
            self.assertEqual(mp_trainer.benchmark(net, labeled, attack="fgsm").clean, 1)
        want = mp_trainer.perturb(net, x, y, attack="fgsm")
        for name, data in {
            "images": images,
            "rows": [{"image": image} for image in images],
            "-1": [{"image": image, "label": -1} for image in images],
        }.items():
            with self.subTest(name):
                torch.testing.assert_close(mp_trainer.perturb(net, data, attack="fgsm"), want)

    def test_missing_labels_are_refused_where_they_are_needed(self):
        net, images, _, _ = make_pillow_problem()
        for name in "evaluate", "benchmark", "train":
            with self.subTest(name), self.assertRaisesRegex(mp_trainer.Error, f"{name} needs a label for every image"):
                getattr(mp_trainer, name)(*((images, net) if name == "train" else (net, images)))

    def test_messages_name_the_fault_of_the_data(self):
        net, x, y = make_problem()
        normalized = Pictures(x, y, transforms.Compose([transforms.ToTensor(), transforms.Normalize(0.5, 0.25)]))
        for name, (data, want) in {
            "Normalize": (normalized, "remove Normalize from the dataset"),
            "flattened": ((x.flatten(1), y), "vector of 768 values: reshape"),
            "flattened, with a list": ((x.flatten(1).numpy(), y.tolist()), "vector of 768 values: reshape"),
            "flattened, with a column": ((x.flatten(1), y[:, None]), "vector of 768 values: reshape"),
            "one -1": ((x, y.index_fill(0, torch.tensor(3), -1)), "image 3 has -1.*remove such images"),
            "only -1": ((x, torch.full_like(y, -1)), "image 0 has -1"),
            "no labels": (x, r"pass \(x, y\)"),
            "bool": ((x > 0.5, y), "image 0 has the dtype bool"),
            "int": ([1, 2, 3], "image 0 has the type int"),
        }.items():
            with self.subTest(name), self.assertRaisesRegex(mp_trainer.Error, want):
                mp_trainer.benchmark(net, data, mean=0.5, std=0.25)

    def test_results_name_images_by_position(self):
        net, x, y = make_problem()
        self.assertEqual([row["labels"][0] for row in mp_trainer.predict(net, x)], y.tolist())
        first = int((y == 0).nonzero()[0])  # a dataset of one class
        self.assertEqual(mp_trainer.evaluate(net, Pictures(x[first, None], y[first, None]), mean=0, std=1)["images"], 1)
        y[13] = (y[13] + 1) % 5
        self.assertEqual([row["index"] for row in mp_trainer.mistakes(net, (x, y))], [13])

    def test_attack_warns_also_when_quiet(self):
        net, x, y = make_problem()
        data = Pictures(x, y, transforms.RandomHorizontalFlip())
        with recording() as warned, contextlib.redirect_stdout(io.StringIO()) as shown:
            [row] = mp_trainer.attack(net, data, eps=8 / 255, surrogate=copy.deepcopy(net), quiet=True)
        self.assertEqual(row["eps"], 8 / 255)
        self.assertEqual(shown.getvalue(), "")
        for want in "transform is random", "records no normalisation":
            self.assertRegex("\n".join(warned), want)


class Loaders(unittest.TestCase):
    def setUp(self):
        self.net, self.x, self.y = make_problem()
        self.data = TensorDataset(self.x, torch.arange(24))  # the labels are the indices

    def read(self, loader):
        """Returns the indices that are stored, and the warnings."""
        with recording() as warned:
            indices = [label for _, label in Samples(loader)]
        return indices, "\n".join(warned)

    def test_known_samplers_are_read_completely_in_a_fixed_order(self):
        def collate(samples):
            images, labels = default_collate(samples)
            return images, labels + 1

        every = list(range(24))
        for name, (options, want) in {
            "drop_last": ({"batch_size": 7, "drop_last": True}, every),
            "shuffle": ({"batch_size": 7, "shuffle": True}, every),
            "workers": ({"batch_size": 7, "shuffle": True, "num_workers": 1, "multiprocessing_context": "fork"}, every),
            "no batches": ({"batch_size": None, "shuffle": True}, every),
            "replacement": ({"sampler": RandomSampler(self.data, replacement=True)}, every),
            "BatchSampler": ({"batch_sampler": BatchSampler(RandomSampler(self.data), 7, True)}, every),
            "collate_fn": ({"shuffle": True, "collate_fn": collate}, list(range(1, 25))),
            "subset": ({"sampler": SubsetRandomSampler(torch.tensor([9, 2, 20, 5, 2]))}, [2, 5, 9, 20]),
            "list": ({"sampler": [9, 2, 5], "batch_size": 2, "drop_last": True}, [9, 2, 5]),
            "range": ({"sampler": range(6, 1, -2), "batch_size": 2, "drop_last": True}, [6, 4, 2]),
        }.items():
            with self.subTest(name):
                self.assertEqual(self.read(DataLoader(self.data, **options)), (want, ""))

    def test_weights_only_select(self):
        indices, warned = self.read(DataLoader(self.data, 5, sampler=WeightedRandomSampler([0, 9, 1] * 8, 24)))
        self.assertEqual(indices, [i for i in range(24) if i % 3])
        self.assertRegex(warned, "weights .* are ignored.* 16 images")

    def test_training_balances_or_refuses_weights(self):
        labels = (torch.arange(24) < 6).long()
        data = TensorDataset(self.x, labels)
        balancing = WeightedRandomSampler(1 / labels.bincount()[labels], 24)
        with recording():
            options = {"runs": tempfile.mkdtemp(dir="."), "quiet": True, **SMALL}
            run = mp_trainer.train(DataLoader(data, 4, sampler=balancing), "resnet8", **options)
            self.assertIn("sampling: balanced", pathlib.Path(run["directory"], "job.yaml").read_text())
            with self.assertRaisesRegex(mp_trainer.Error, 'sampling="balanced"'):
                mp_trainer.train(DataLoader(data, 4, sampler=WeightedRandomSampler(range(1, 25), 24)), "resnet8")

    def test_training_refuses_a_random_transform(self):
        for transform in transforms.RandomHorizontalFlip(), transforms.ColorJitter(0.5):
            with self.subTest(transform), self.assertRaisesRegex(mp_trainer.Error, "augment="):
                mp_trainer.train(Pictures(self.x, self.y, transform), "resnet8")

    def test_training_refuses_randomness_in_workers_and_private_generators(self):
        private = torch.Generator().manual_seed(0)
        noisy = Pictures(self.x, self.y, lambda image: torch.rand(3, 16, 16, generator=private))
        in_workers = DataLoader(Pictures(self.x, self.y, transforms.ColorJitter(0.5)), 4, num_workers=1)
        for data in noisy, in_workers:
            with self.subTest(data), self.assertRaisesRegex(mp_trainer.Error, "augment="):
                mp_trainer.train(data, "resnet8")

    def test_predict_keeps_the_positions_of_unreadable_images(self):
        good = Image.new("RGB", (16, 16))
        with recording():
            rows = mp_trainer.predict(self.net, [good, Image.new("F", (16, 16)), good], val_size=16)
        self.assertEqual([row["image"] for row in rows], ["<image 0>", "<image 1>", "<image 2>"])
        self.assertEqual(["error" in row for row in rows], [False, True, False])

    def test_other_loaders_keep_one_pass_and_warn_of_its_faults(self):
        class Subclass(DataLoader):
            pass

        class Stream(IterableDataset):
            def __iter__(_):
                return iter(self.data)

        half = DistributedSampler(self.data, num_replicas=2, rank=0)
        for name, (loader, count, want) in {
            "distributed": (DataLoader(self.data, 5, sampler=half), 12, "12 distinct ones of the 24"),
            "num_samples": (DataLoader(self.data, sampler=RandomSampler(self.data, num_samples=5)), 5, "5 distinct"),
            "repeats": (DataLoader(self.data, batch_sampler=[[0, 1]] * 12), 24, "24 images, with only 2 distinct"),
            "subclass": (Subclass(self.data, 7, drop_last=True), 21, "21 distinct ones of the 24"),
            "shuffled subclass": (Subclass(self.data, 7, shuffle=True), 24, "is shuffled"),
            "complete subclass": (Subclass(self.data, 7), 24, "^$"),
            "stream": (DataLoader(Stream(), 7), 24, "^$"),
            "stream with drop_last": (DataLoader(Stream(), 7, drop_last=True), 21, "21 images, and drop_last"),
            "stream in each worker": (
                DataLoader(Stream(), 7, num_workers=2, multiprocessing_context="fork"),
                48,
                "48 images, with only 24 distinct",
            ),
        }.items():
            with self.subTest(name):
                indices, warned = self.read(loader)
                self.assertEqual(len(indices), count)
                self.assertRegex(warned, want)

    def test_batches_are_recognised_by_their_shape(self):
        class Wrapper:
            def __init__(self, loader):
                self.loader = loader

            def __len__(self):
                return len(self.loader)

            def __iter__(self):
                return iter(self.loader)

        every = list(range(24))
        loader = DataLoader(self.data, 23)  # the last batch has one image
        batches = BatchSampler(range(24), 7, False)
        for name, (data, want) in {
            "wrapper": (Wrapper(loader), every),
            "tqdm": (tqdm(loader, disable=True), every),
            "list": (list(DataLoader(self.data, 5)), every),
            "list of two": (list(loader), every),
            "dicts": (({"image": x, "label": y} for x, y in loader), every),
            "no labels": (Wrapper(DataLoader(self.x, 7)), [-1] * 24),
            "BatchSampler": (DataLoader(self.data, None, sampler=batches), every),
        }.items():
            with self.subTest(name):
                self.assertEqual(self.read(data), (want, ""))

        self.assertRegex(self.read(Wrapper(list(loader) * 2))[1], "48 images, with only 24 distinct")
        self.assertRegex(self.read(tqdm(DataLoader(self.data, 7, drop_last=True), disable=True))[1], "21 distinct")
        with self.assertRaisesRegex(mp_trainer.Error, "cannot be matched to batches"):
            self.read((Wrapper(DataLoader(self.x, 1)), self.y))

    def test_results_of_a_shuffled_loader_have_the_order_of_the_dataset(self):
        loader = DataLoader(TensorDataset(self.x, self.y), 7, shuffle=True, drop_last=True)
        self.assertEqual([row["labels"][0] for row in mp_trainer.predict(self.net, loader)], self.y.tolist())
        self.assertLess((mp_trainer.perturb(self.net, loader, eps=0.01, attack="fgsm") - self.x).abs().max(), 0.0101)

    def test_shuffling_does_not_change_a_run(self):
        loader = DataLoader(TensorDataset(self.x, self.y), 7, shuffle=True)
        runs = tempfile.mkdtemp(dir=".")
        with recording():
            first, second = (mp_trainer.train(loader, self.net, runs=runs, quiet=True, **SMALL) for _ in range(2))
        self.assertEqual(first["sha256"], second["sha256"])
        self.assertEqual(len(os.listdir(f"{runs}/.datasets")), 1)


class Training(unittest.TestCase):
    def test_a_cumulative_batch_norm_is_refused_only_for_training(self):
        net, x, y = make_problem()
        net = nn.Sequential(nn.BatchNorm2d(3, momentum=None), net)
        with self.assertRaisesRegex(ExportError, r"layer 0 \(BatchNorm2d\).*momentum=None.*such as 0.1"):
            mp_trainer.train((x, y), net, runs=tempfile.mkdtemp(dir="."), **SMALL)
        self.assertEqual(mp_trainer.evaluate(net, (x, y))["top1"], 100)
        self.assertEqual(mp_trainer.benchmark(net, (x, y), attack="fgsm").clean, 1)

    def test_a_result_works_in_another_directory(self):
        def distill(s):
            return (s.net(s.x) - s.teacher(s.x)).square().mean(1)

        net, x, y = make_problem()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(tempfile.mkdtemp(dir="."))
        pathlib.Path("grid.yaml").write_text("name: seeds\ngrid:\n  seed: [1]\n")
        np.savez("own.npz", x_train=(x * 255).byte().numpy(), y_train=y.numpy())
        with recording():
            run = mp_trainer.train((x, y), net, training_method=distill, teacher=net, quiet=True, **SMALL)
            of_files = mp_trainer.train("own.npz", net, val_data=(x[:12], y[:12]), quiet=True, **SMALL)
            [cell] = mp_trainer.train((x, y), net, job="grid.yaml", quiet=True, **SMALL)["runs"]

        os.chdir(tempfile.mkdtemp(dir="."))
        for name, model in {"run": run, "run on files": of_files, "run of a grid": cell}.items():
            with self.subTest(name):
                best = max(row["val_top1"] for row in mp_trainer.history(model))
                self.assertEqual(mp_trainer.evaluate(model)["top1"], best)
        with self.subTest("checkpoint"):
            self.assertTrue(os.path.exists(run["checkpoint"]))

    def test_test_tensors_of_another_size_are_refused_with_their_split(self):
        net, x, y = make_problem()
        with self.assertRaisesRegex(mp_trainer.Error, r"split test have the shape \[3, 24, 24\].*Pillow images"):
            mp_trainer.train({"train": (x, y), "test": (torch.rand(24, 3, 24, 24), y)}, net, quiet=True, **SMALL)

    def test_validation_tensors_may_be_larger(self):
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(tempfile.mkdtemp(dir="."))
        _, x, y = make_problem()
        net = nn.Sequential(nn.Conv2d(3, 5, 3), nn.AdaptiveMaxPool2d(1), nn.Flatten())
        val = torch.randint(256, (12, 3, 24, 24)) / 255, y[:12]
        with recording() as warned:
            mp_trainer.train((x, y), net, val_data=val, quiet=True, **SMALL)
            run = mp_trainer.train({"val": val, "train": (x, y)}, net, val_size=24, quiet=True, **SMALL)
        self.assertEqual(sum("pass val_size=24" in text for text in warned), 1)

        want = nn.functional.cross_entropy(mp_trainer.load(run, pixels=True)(val[0]), val[1]).item()
        self.assertAlmostEqual(mp_trainer.evaluate(run)["loss"], want, places=4)

    def test_the_mistakes_of_a_run_have_positions(self):
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(tempfile.mkdtemp(dir="."))
        net, x, y = make_problem()
        y = y.roll(1)
        with recording():
            run = mp_trainer.train((x, y), net, quiet=True, **SMALL)
        mistakes = mp_trainer.mistakes(run)
        self.assertTrue(mistakes)
        self.assertEqual([int(row["class"]) for row in mistakes], [y[row["index"]].item() for row in mistakes])

    def test_a_run_keeps_its_data_and_its_normalisation(self):
        class Lit(nn.Sequential):
            def training_step(self, batch, index): ...

        net, x, y = make_problem()
        with recording() as warned:
            run = mp_trainer.train((x, y), Lit(*net), val_data=(x[:8], y[:8]), mean=0.5, std=0.25, quiet=True, **SMALL)
        for want in "ignores its training_step", "rounded to 8 bits for training":
            self.assertRegex("\n".join(warned), want)
        [folder] = pathlib.Path("runs/.datasets").iterdir()
        self.assertEqual(stat.S_IMODE(folder.stat().st_mode), 0o700)

        rows = mp_trainer.history(run)
        self.assertEqual([row["epoch"] for row in rows], [1, 2])
        self.assertEqual(max(row["val_top1"] for row in rows), run["best_top1"])

        plain = mp_trainer.load(run)
        for_pixels = mp_trainer.load(run, pixels=True)
        torch.testing.assert_close(for_pixels(x), plain((x - 0.5) / 0.25))
        image = Image.new("RGB", (16, 16), (255, 0, 0))
        self.assertEqual(for_pixels.transform(image)[:, 0, 0].tolist(), [1, 0, 0])
        want = nn.functional.cross_entropy(for_pixels(x[:8]), y[:8]).item()
        self.assertAlmostEqual(mp_trainer.evaluate(run)["loss"], want, places=4)
        self.assertAlmostEqual(mp_trainer.evaluate(plain, (x[:8], y[:8]))["loss"], want, places=4)

    def test_class_weights_may_be_a_tensor(self):
        net, x, y = make_problem()
        options = {**SMALL, "epochs": 1, "quiet": True, "runs": tempfile.mkdtemp(dir=".")}
        with recording():
            runs = [
                mp_trainer.train((x, y), net, class_weights=weights, **options)
                for weights in (torch.arange(1.0, 6.0), {i: i + 1 for i in range(5)})
            ]
        torch.testing.assert_close(*(mp_trainer.load(run).state_dict() for run in runs), rtol=0, atol=0)

    def test_an_initial_module_keeps_the_normalisation_without_a_warning(self):
        net, x, y = make_problem()
        data = Pictures(x, y, transforms.Compose([transforms.ToTensor(), transforms.Normalize(0.5, 0.25)]))
        with recording() as warned:
            run = mp_trainer.train(data, init=net, quiet=True, runs=tempfile.mkdtemp(dir="."), **SMALL)
        self.assertNotRegex("\n".join(warned), "Normalize")
        self.assertEqual(mp_trainer.load(run).transform.spec["std"], [0.25] * 3)

    def test_a_killed_caller_leaves_a_checkpoint_and_no_process(self):
        _, x, y = make_problem()
        np.savez("bytes.npz", x_train=(x * 255).byte().numpy(), y_train=y.numpy() % 2)
        options = SMALL | {"epochs": 100_000, "name": "orphan"}
        code = f"import mp_trainer; mp_trainer.train('bytes.npz', 'resnet8', **{options})"
        code = f"import sys; sys.path.insert(0, {str(HERE)!r}); {code}"
        with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True) as caller:
            self.assertTrue(any("validate" in line for line in caller.stdout))
            [scratch] = pathlib.Path("tmp").glob(f"mp-python-pid{caller.pid}-*")
            caller.kill()
        deadline = time.monotonic() + 120
        while scratch.exists() and time.monotonic() < deadline:  # mp removes it last
            time.sleep(0.1)
        self.assertFalse(scratch.exists())
        [run] = pathlib.Path("runs").glob("*-orphan")
        self.assertTrue((run / "checkpoints" / "latest").exists())


class Hints(unittest.TestCase):
    def test_commands_and_flags_become_python(self):
        for text, want in {
            "Next: mp attack 'my run' --attack fast --eps 8/255": 'Next: mp_trainer.attack("my run", attack="fast", eps="8/255")',
            "use --mean 0 --std 1, or --split all.": 'use mean=0 std=1, or split="all".',
            "override with --mean and --std": "override with mean= and std=",
            "run `mp data packs x --remove unused` first": "run `mp data packs x --remove unused` first",
        }.items():
            self.assertEqual(translate_message(text), want)
        self.assertEqual(translate_error("--top 3: too few: use --top 5"), "--top 3: too few: use top=5")


if __name__ == "__main__":
    unittest.main(buffer=True)
