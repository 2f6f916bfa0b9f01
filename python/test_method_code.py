import functools
import pathlib
import sys
import types
import unittest
from typing import Any
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
from mp_trainer._method.code import hash_code

NEIGHBOUR = """
def clip(x):
    return x.clamp(-7, 7)
"""
SOURCE = """
import torch
import neighbour
from mp_trainer import ce

WEIGHTS = torch.tensor([0.25, 0.75])

class Penalty(torch.nn.Module):
    @staticmethod
    def reduce(z):
        return z.mean(1)

    def forward(self, z):
        return self.reduce(z.abs())

penalty = Penalty()

@torch.no_grad()
def scale(factor=4):
    return factor * WEIGHTS

def unused():
    return 99

def mine(s, beta=1.0):
    # a comment
    z = neighbour.clip(s.net(s.x))
    return ce(z, s.y) - beta * penalty(z * scale())
"""


def load(old: str = "", new: str = "") -> Any:
    neighbour = types.ModuleType("neighbour")
    exec(NEIGHBOUR.replace(old, new), vars(neighbour))  # noqa: S102
    variables: dict[str, Any] = {"__name__": "users_file"}
    with mock.patch.dict(sys.modules, neighbour=neighbour):
        exec(SOURCE.replace(old, new), variables)  # noqa: S102
    return variables["mine"]


class CodeHashTest(unittest.TestCase):
    def test_edits_change_the_hash(self) -> None:
        edits = {"- beta": "+ beta", "0.25": "0.5", "abs": "square", "mean": "sum", "factor=4": "factor=5", "-7": "-6"}
        for old, new in edits.items():
            with self.subTest(old):
                self.assertNotIn(hash_code(load(old, new)), ("", hash_code(load())))

    def test_comments_unused_code_and_hyperparameters_do_not(self) -> None:
        edits = {"# a comment": '"""A docstring."""\n\n', "99": "100", "beta=1.0": "beta=2.0"}
        for old, new in edits.items():
            with self.subTest(old):
                self.assertEqual(hash_code(load(old, new)), hash_code(load()))
        self.assertEqual(hash_code(functools.partial(load(), beta=3.0)), hash_code(load()))


if __name__ == "__main__":
    unittest.main()
