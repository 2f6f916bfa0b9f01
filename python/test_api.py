"""Needs mp on PATH."""

import _thread
import contextlib
import io
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import mp_trainer
import numpy as np
import torch
from mp_trainer import exported
from torch import nn

SMALL = {
    "epochs": 1,
    "image_size": 32,
    "val_size": 32,
    "threads": 1,
    "workers": 1,
    "http": "none",
    "pictures": False,
    "precision": "fp32",
}


class Interface(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        os.chdir(folder.name)
        subprocess.check_call(
            ["mp", "data", "synth", "data", "--classes", "3", "--train-images", "12", "--val-images", "6", "-q"]
        )
        cls.pixels = torch.randint(256, (32, 32, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
        header = b"BM" + np.array([54 + 3072, 0, 54, 40, 32, 32, 1 | 24 << 16, 0, 0, 0, 0, 0, 0], "<i4").tobytes()
        pathlib.Path("image.bmp").write_bytes(header + cls.pixels.flip(0, 2).numpy().tobytes())

    def check_logits(self, run, *nets):
        spec = nets[0].transform.spec
        x = ((self.pixels / 255 - torch.tensor(spec["mean"])) / torch.tensor(spec["std"])).permute(2, 0, 1)[None]
        [got] = mp_trainer.predict(run, "image.bmp", embeddings="features.npy")
        self.assertEqual(got["classes"], [nets[0].classes[i] for i in got["labels"]])
        for net in nets:
            torch.testing.assert_close(
                net(x).softmax(1)[0, got["labels"]], torch.tensor(got["probabilities"]), rtol=0, atol=1e-5
            )
        torch.testing.assert_close(
            torch.from_numpy(np.load("features.npy")) @ nets[0].fc.weight.T + nets[0].fc.bias,
            nets[0](x),
            rtol=0,
            atol=1e-5,
        )

    def test_the_default_network_loads_in_every_format(self):
        run = mp_trainer.train("data", name="default", **SMALL)
        self.assertEqual(mp_trainer.evaluate(run)["top1"], run["best_top1"])
        self.assertEqual([r["lines"][0]["figures"]["top1"] for r in mp_trainer.results(run)], [run["best_top1"]])
        self.assertEqual(mp_trainer.table([run] * 20)["rows"][0]["clean"], {"mean": run["best_top1"], "std": None})
        self.assertIn(f"{run['best_top1']:.2f} & --", mp_trainer.table("default", format="latex"))
        self.assertIn("no columns per attack", mp_trainer.table(run, columns=["attack", "eps"], format="text"))
        subprocess.check_call(["mp", "export", run["directory"], "m.pt2", "-q"])
        subprocess.check_call(
            ["mp", "checkpoint", "convert", run["directory"], "m.safetensors", "--weights", "best", "-q"]
        )
        extra = {"classes": "", "preprocessing": ""}
        program, net = torch.export.load("m.pt2", extra_files=extra), mp_trainer.load(run)
        self.assertEqual([json.loads(text) for text in extra.values()], [net.classes, net.transform.spec])
        self.check_logits(run, net, program.module(), exported.load("m.safetensors").eval())

    def test_a_module_keeps_its_frozen_layers_and_gets_a_head(self):
        net = nn.Sequential(
            nn.Conv2d(3, 4, 4, 4).requires_grad_(False),
            nn.Conv2d(4, 5, 1),
            nn.BatchNorm2d(5).eval(),
            nn.AdaptiveAvgPool2d(1),
            nn.Flatten(),
        )
        net.add_module("fc", nn.Identity())
        run = mp_trainer.train("data", net, warmup=0, **SMALL)
        trained = mp_trainer.load(run)
        same = [
            name
            for name, t in net.state_dict().items()
            if name in trained.state_dict() and torch.equal(t, trained.state_dict()[name])
        ]
        self.assertEqual(same, ["0.weight", "0.bias", "2.weight", "2.bias", "2.running_mean", "2.running_var"])
        self.assertIsInstance(net.fc, nn.Identity)
        self.check_logits(run, trained)
        rows = mp_trainer.attack(run, attack=["fgsm", "pgd"], eps="4/255", steps=2)
        self.assertEqual([row["attack"] for row in rows], ["fgsm", "pgd"])

    def test_error_analysis(self):
        run = mp_trainer.train("data", "simplenet", class_weights={0: 1, 1: 2, 2: 3}, **SMALL)
        weights = {c["name"]: np.float32(c["label"] + 1) for c in mp_trainer.evaluate(run)["per_class"]}
        self.assertEqual(mp_trainer.train("data", "simplenet", class_weights=weights, **SMALL)["sha256"], run["sha256"])
        self.assertIn(r"{\"0\":1,\"1\":2,\"2\":3}", pathlib.Path(run["directory"], "job.yaml").read_text())
        wrong = mp_trainer.mistakes(run, split="val", top=0)
        self.assertEqual([m["split"] for m in wrong], ["val"] * round(6 * (1 - run["best_top1"] / 100)))

        pathlib.Path("empty.jpg").touch()
        with self.assertWarnsRegex(UserWarning, "skipped 1 of 2 images"):
            got = mp_trainer.predict(run, ["empty.jpg", "image.bmp"], top=1)
        self.assertEqual([(p["image"], len(p["labels"])) for p in got], [("empty.jpg", 0), ("image.bmp", 1)])
        self.assertIn("empty.jpg", got.skipped[0])
        with self.assertRaisesRegex(mp_trainer.Error, "none of the images"):
            mp_trainer.predict(run, "empty.jpg")

    def test_runs_and_many_paths_are_arguments(self):
        run = mp_trainer.train("data", "resnet8", name="small", **SMALL)
        self.assertIn(run["directory"], mp_trainer.train("data", init=run, dry_run=True, **SMALL)["job"]["init"])
        self.assertEqual(mp_trainer.train(resume=run, epochs=2, dry_run=True)["job"]["name"], "small")
        self.assertEqual(mp_trainer.evaluate([run, "small"], threads=1)["top1"], run["best_top1"])
        self.assertEqual(mp_trainer.attack("small", attack="fgsm", surrogate=run, threads=1)[0]["images"], 6)

        paths = ["./" * 1900 + "image.bmp"] * 600  # more than the usual 2 MiB of a command line
        got = mp_trainer.predict(run, np.array(paths), embeddings="many.npy", threads=1)
        self.assertEqual([p["path"] for p in got], paths)
        self.assertEqual(len(np.load("many.npy")), len(paths))

    def test_lists_of_paths_may_contain_commas(self):
        files = [pathlib.Path("a, b.yaml"), pathlib.Path("c.yaml")]
        files[0].write_text("model: simplenet\nseed: 1\n")
        files[1].write_text("seed: 2\n")
        job = mp_trainer.train("data", job=files, dry_run=True, **SMALL)["job"]
        self.assertEqual((job["model"], job["seed"]), ("simplenet", 2))
        with self.assertRaisesRegex(mp_trainer.Error, "stat no, such: "):
            mp_trainer.train("data", "simplenet", extra_data=["no, such", "other"], extra_fraction=0.5, **SMALL)

    def test_errors_have_the_message_of_mp(self):
        with self.assertRaisesRegex(mp_trainer.Error, "^mp train: .*--epochs 0: must be") as raised:
            mp_trainer.train("data", epochs=0)
        self.assertEqual(raised.exception.exit_code, 64)

    def test_an_interrupt_saves(self):
        class Interrupting(io.StringIO):
            def write(self, text):
                if "1/1000" in text and "1/1000" not in self.getvalue():
                    _thread.interrupt_main()
                    self.truncate(0)
                    self.seek(0)
                    return super().write("1/1000")
                return super().write(text)

        # A background job of a script inherits an ignored SIGINT.
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        with contextlib.redirect_stdout(Interrupting()) as shown, self.assertRaises(KeyboardInterrupt):
            mp_trainer.train("data", "simplenet", name="stopped", **SMALL | {"epochs": 1000})
        [run] = pathlib.Path("runs").glob("*-stopped")
        self.assertIn("mp_trainer.train(resume=", shown.getvalue())
        self.assertTrue((run / "checkpoints" / "latest").exists())


if __name__ == "__main__":
    unittest.main(buffer=True)
