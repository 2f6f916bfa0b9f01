"""Zero-shot classifiers with random weights, checked against open_clip and transformers. Needs mp on PATH."""

import copy
import os
import pathlib
import sys
import tempfile
import unittest
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import mp_trainer
import open_clip
import torch
import transformers
from PIL import Image
from torch import Tensor
from torchvision.transforms.functional import to_pil_image

CLASSES = ["tabby cat", "dog", "frog"]
TEMPLATES = ["a photo of a {}.", "a sketch of the {}"]
TRAINING: dict[str, Any] = {
    "epochs": 4,
    "augment": "none",
    "batch_size": 6,
    "workers": 1,
    "http": "none",
    "pictures": False,
}
TRAINING |= {"precision": "fp32", "fail_after": "60s", "optimizer": "adamw", "lr": 0.01, "quiet": True}


def setUpModule() -> None:
    folder = tempfile.TemporaryDirectory()
    unittest.addModuleCleanup(folder.cleanup)
    os.chdir(folder.name)
    os.environ |= {"MP_THREADS": "1", "XDG_CACHE_HOME": os.path.abspath("cache")}
    torch.set_num_threads(1)


def build_open_clip() -> tuple[Any, Any, Any]:
    """Returns a model, its preprocessing and its tokenizer."""
    torch.manual_seed(0)
    vision = {"image_size": 32, "layers": 1, "width": 16, "head_width": 8, "patch_size": 8}
    text = {"width": 16, "heads": 2, "layers": 1}
    model, _, transform = open_clip.create_model_and_transforms(
        "ViT-B-32", embed_dim=8, vision_cfg=vision, text_cfg=text
    )
    return model, transform, open_clip.get_tokenizer("ViT-B-32")


def write_dataset(name: str, classes: list[str]) -> tuple[list[Image.Image], Tensor]:
    """Writes 12 images that need a resize to a folder, and returns them with their labels."""
    labels = torch.arange(12) % len(classes)
    colors = 0.6 * torch.eye(3).view(3, 3, 1, 1)[labels] + 0.4 * torch.rand(12, 3, 2, 2)
    images = [to_pil_image(image).resize((48, 40)) for image in colors]
    for i, image in enumerate(images):
        folder = pathlib.Path(name, classes[labels[i]])
        folder.mkdir(parents=True, exist_ok=True)
        image.save(folder / f"{i}.png")
    return images, labels


class ZeroShot(unittest.TestCase):
    def test_the_logits_are_those_of_open_clip(self) -> None:
        model, _, tokenizer = build_open_clip()
        x = torch.randn(4, 3, 32, 32)
        got = mp_trainer.zero_shot(model.train(), tokenizer, CLASSES, TEMPLATES)
        self.assertTrue(model.transformer.training)
        weights = open_clip.build_zero_shot_classifier(model.eval(), tokenizer, CLASSES, TEMPLATES)
        torch.testing.assert_close(got(x), model.logit_scale.exp() * model.encode_image(x, normalize=True) @ weights)

    def test_the_logits_are_those_of_transformers(self) -> None:
        letters = [letter + end for letter in "abcdefghijklmnopqrstuvwxyz." for end in ("", "</w>")]
        vocabulary = {token: i for i, token in enumerate([*letters, "<|startoftext|>", "<|endoftext|>"])}
        tokenizer = transformers.CLIPTokenizer(vocab=vocabulary, merges=[])
        tower = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
        text = tower | {"vocab_size": 56, "bos_token_id": 54, "eos_token_id": 55}
        vision = tower | {"image_size": 32, "patch_size": 8}
        model = transformers.CLIPModel(transformers.CLIPConfig(text_config=text, vision_config=vision)).eval()

        x = torch.rand(4, 3, 32, 32)
        tokens = tokenizer([f"a photo of a {name}." for name in CLASSES], padding=True, return_tensors="pt")
        want = model(pixel_values=x, **tokens).logits_per_image
        classifier = mp_trainer.zero_shot(model, tokenizer, CLASSES)
        mp_trainer.export(classifier, "transformers.safetensors", mean=0, std=1)
        torch.testing.assert_close(mp_trainer.load("transformers.safetensors")(x), want)

    def test_bad_arguments_are_refused(self) -> None:
        model, _, tokenizer = build_open_clip()
        for clip, classes, template, want in [
            (model.visual, CLASSES, "{}", "both towers"),
            (model, "cat", "{}", "two or more names"),
            (model, CLASSES, "a photo of a {name}", "same for all classes"),
        ]:
            with self.subTest(want), self.assertRaisesRegex(mp_trainer.Error, want):
                mp_trainer.zero_shot(clip, tokenizer, classes, template)

    def test_a_slightly_changed_head_is_loaded_in_the_order_of_the_classes(self) -> None:
        model, _, tokenizer = build_open_clip()
        classifier = mp_trainer.zero_shot(model, tokenizer, CLASSES)
        changed = 1.001 * classifier.head.weight.detach()
        classifier.load_state_dict(classifier.state_dict() | {"head.weight": changed[[2, 0, 1]]})
        self.assertTrue(torch.equal(classifier.head.weight, changed))

    def test_a_fine_tuned_encoder_is_measured_on_each_dataset(self) -> None:
        model, transform, tokenizer = build_open_clip()
        classes = {"pets": CLASSES, "places": ["coast", "alley"]}
        data = {name: write_dataset(name, names) for name, names in classes.items()}
        original = {name: mp_trainer.zero_shot(model, tokenizer, names) for name, names in classes.items()}

        run = mp_trainer.train("pets", original["pets"], name="tuned", **TRAINING)
        tuned = copy.deepcopy(original)  # the copies still share their tower
        state = mp_trainer.load(run).state_dict()
        rows = state["head.weight"][[2, 0, 1]]  # the run has the folders' order
        self.assertTrue(torch.equal(rows, original["pets"].head.weight))
        self.assertFalse(torch.equal(state["encoder.proj"], model.visual.proj))
        tuned["pets"].load_state_dict(state)

        clean = {}
        robust = {}
        for name, (images, labels) in data.items():
            logits = tuned[name].eval()(torch.stack([transform(image) for image in images]))
            got = mp_trainer.evaluate(run, name, classifier=original[name], split="all", quiet=True)
            self.assertAlmostEqual(got["loss"], torch.nn.functional.cross_entropy(logits, labels).item(), places=3)
            clean[name] = got["top1"]
            options: dict[str, Any] = {"attack": "pgd", "steps": 3, "eps": 0.5, "split": "all", "quiet": True}
            robust[name] = 100 * mp_trainer.benchmark(run, name, classifier=original[name], **options).robust
        self.assertLess(robust["pets"], clean["pets"])

        table = mp_trainer.table(run, columns="dataset")
        self.assertEqual(table["columns"], ["pets", "places", "mean"])
        for row, want in zip(sorted(table["rows"], key=lambda row: row["attacks"]), (clean, robust), strict=True):
            for title, accuracy in (want | {"mean": sum(want.values()) / 2}).items():
                self.assertAlmostEqual(row["columns"][title]["mean"], accuracy)

    def test_the_history_of_fare_has_no_accuracy(self) -> None:
        model, _, _ = build_open_clip()
        write_dataset("photos", CLASSES)
        run = mp_trainer.train("photos", model.visual, recipe="fare", hyperparameters={"steps": 1}, **TRAINING)
        self.assertIsNone(mp_trainer.history(run)[0]["val_top1"])

    def test_a_head_with_other_class_names_is_not_trained(self) -> None:
        model, _, tokenizer = build_open_clip()
        write_dataset("animaux", ["chat", "chien", "grenouille"])
        with self.assertRaisesRegex(mp_trainer.Error, "cannot learn the classes chat"):
            mp_trainer.train("animaux", mp_trainer.zero_shot(model, tokenizer, CLASSES), **TRAINING)

    def test_benchmark_applies_the_preprocessing_of_the_model(self) -> None:
        model, transform, tokenizer = build_open_clip()
        classifier = mp_trainer.zero_shot(model, tokenizer, CLASSES).eval()
        x = torch.rand(40, 3, 1, 1).expand(-1, -1, 16, 16).mul(255).byte()
        normalized = torch.stack([transform(to_pil_image(image)) for image in x])
        with torch.no_grad():  # so that the predictions vary
            model.visual.ln_post.bias -= model.visual(normalized).mean(0) @ model.visual.proj.pinverse()
        y = classifier(normalized).argmax(1)
        self.assertGreater(len(y.unique()), 1)
        self.assertEqual(mp_trainer.benchmark(classifier, (x, y), attack="fgsm", quiet=True).clean, 1)


if __name__ == "__main__":
    unittest.main()
