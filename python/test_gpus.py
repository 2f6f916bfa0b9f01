"""Needs mp on PATH, and two simulated GPUs."""

import os
import pathlib
import socket
import sys
import tempfile
import unittest
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import mp_trainer
import torch
from mp_trainer import _gpus, robustness
from torch import nn


class SeveralGPUs(unittest.TestCase):
    def test_a_cluster_gives_the_images_of_one_gpu(self):
        torch.manual_seed(0)
        net = nn.Sequential(nn.Conv2d(3, 4, 4, 4), nn.ReLU(), nn.Flatten(), nn.Linear(64, 5))
        x = torch.rand(12, 3, 16, 16)
        options = {"eps": 0.01, "attack": "pgd", "steps": 2, "batch_size": 4, "threads": 1}
        with mock.patch.object(robustness, "start_cluster", wraps=robustness.start_cluster) as started:
            alone = mp_trainer.perturb(net, x, device=0, **options)
            self.assertEqual(started.call_count, 0)
            shared = mp_trainer.perturb(net, x, **options)
            self.assertEqual(started.call_count, 1)
        self.assertTrue(torch.equal(shared, alone))
        self.assertAlmostEqual((shared - x).abs().max().item(), 0.01, places=6)
        with self.assertRaises(ChildProcessError):  # the cluster has exited
            os.waitpid(-1, os.WNOHANG)

    def test_the_port_is_reserved_before_the_coordinator_listens(self):
        with (
            tempfile.TemporaryDirectory() as scratch,
            mock.patch.object(_gpus, "start_program"),
            _gpus.start_cluster(scratch) as address,
            socket.socket() as other,
        ):
            host, port = address.split(":")
            with self.assertRaisesRegex(OSError, "in use"):
                other.bind((host, int(port)))


if __name__ == "__main__":
    unittest.main(buffer=True)
