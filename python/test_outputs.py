"""Tests that export and export_method destroy no other file."""

import os
import pathlib
import stat
import tempfile
import threading
import unittest
from collections.abc import Callable

import torch
from mp_trainer import Shard, ce, export, export_method
from mp_trainer.export import ExportError
from safetensors.torch import save_file
from torch import Tensor, nn


def plain(s: Shard) -> Tensor:
    return ce(s.net(s.x), s.y)


def write_network(path: pathlib.Path) -> None:
    export(nn.Sequential(nn.Flatten(), nn.Linear(3 * 16 * 16, 2)), path, 16)


def write_method(path: pathlib.Path) -> None:
    export_method(plain, path)


WRITERS: dict[str, Callable[[pathlib.Path], None]] = {".safetensors": write_network, ".json": write_method}


class TestOutputs(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)

    def test_other_files_are_kept(self) -> None:
        weights = {"weight": torch.zeros(2)}
        save_file(weights, self.folder / "weights.safetensors")
        save_file(weights, self.folder / "trained.safetensors", {"mp.network": "{}", "mp.meta": "{}"})
        (self.folder / "notes.safetensors").write_text("notes")
        (self.folder / "package.json").write_text('{"name": "mine", "version": 1}')
        for path in self.folder.iterdir():
            with self.subTest(path.name):
                before = path.read_bytes()
                self.assertRaisesRegex(ExportError, "choose another name", WRITERS[path.suffix], path)
                self.assertEqual(path.read_bytes(), before)

    def test_own_output_is_replaced_through_a_link(self) -> None:
        for suffix, write in WRITERS.items():
            with self.subTest(suffix):
                target, link, part = (self.folder / name.format(suffix) for name in ("file{}", "link{}", "link{}.part"))
                target.touch(0o600)
                link.symlink_to(target.name)
                part.write_text("mine")
                write(link)
                write(link)
                self.assertTrue(link.is_symlink())
                self.assertGreater(target.stat().st_size, 0)
                self.assertEqual(stat.S_IMODE(target.stat().st_mode), 0o600)
                self.assertEqual(part.read_text(), "mine")
        self.assertEqual(len(list(self.folder.iterdir())), 6)

    def test_pipe_receives_the_output(self) -> None:
        pipe = self.folder / "pipe.json"
        os.mkfifo(pipe)
        received: list[bytes] = []
        reader = threading.Thread(target=lambda: received.append(pipe.read_bytes()), daemon=True)
        reader.start()
        write_method(pipe)
        self.assertTrue(pipe.is_fifo())
        reader.join()
        self.assertIn(b'"name":"plain"', received[0])
