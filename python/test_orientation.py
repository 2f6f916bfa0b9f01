"""Tests that Pillow images are rotated only as a model specifies."""

import pathlib
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import numpy as np
from mp_trainer.inputs import ImageArguments
from mp_trainer.transform import Transform
from PIL import Image


class OrientationTest(unittest.TestCase):
    def setUp(self) -> None:
        self.pixels = np.arange(256, dtype=np.uint8).reshape(16, 16)
        self.image = Image.fromarray(self.pixels)
        self.image.getexif()[0x0112] = 6

    def test_transform_follows_the_recorded_orientation(self) -> None:
        for recorded, want in ({}, np.rot90(self.pixels, -1)), ({"orientation": "stored"}, self.pixels):
            transform = Transform({"channels": 1, "mean": [0], "std": [1 / 255], **recorded}, 16)
            np.testing.assert_array_equal(transform(self.image)[0].round(), want)

    def test_pillow_image_keeps_its_pixels_and_tag(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            ImageArguments([self.image], pathlib.Path(folder))
            with Image.open(next(pathlib.Path(folder).rglob("*.png"))) as stored:
                np.testing.assert_array_equal(np.array(stored), self.pixels)
                self.assertEqual(stored.getexif()[0x0112], 6)


if __name__ == "__main__":
    unittest.main(buffer=True)
