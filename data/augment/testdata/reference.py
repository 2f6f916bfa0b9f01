"""Writes golden.png for render_test.go with torchvision, NumPy and timm: reference.py FILE.png

The first tile is the source. The padded crops follow, then each operation at three strengths. pip install timm
"""

import sys
from unittest import mock

import numpy as np
from PIL import Image
from timm.data import auto_augment
from torchvision.transforms import functional

SIZE, PAD = 16, 4
OFFSETS = [(0, 0), (8, 8), (1, 7), (4, 4)]  # left, top
OPERATIONS = [
    "Invert", "ShearX", "ShearY", "TranslateXRel", "TranslateYRel", "Rotate", "BrightnessIncreasing",
    "ContrastIncreasing", "ColorIncreasing", "SharpnessIncreasing", "PosterizeIncreasing", "SolarizeIncreasing",
    "AutoContrast", "Equalize", "SolarizeAdd",
]  # fmt: skip


def main(path: str) -> None:
    pixels = np.random.default_rng(0).integers(20, 220, (SIZE, SIZE, 3), dtype=np.uint8)
    source, tiles = Image.fromarray(pixels), [pixels]
    for mode in ("constant", "reflect"):
        for left, top in OFFSETS:
            tiles.append(
                np.array(functional.crop(functional.pad(source, PAD, padding_mode=mode), top, left, SIZE, SIZE))
            )
            assert (
                tiles[-1]
                == np.pad(pixels, [(PAD, PAD), (PAD, PAD), (0, 0)], mode)[top : top + SIZE, left : left + SIZE]
            ).all()
    for name in OPERATIONS:
        for magnitude, sign in [(9, 1), (9, -1), (3, 1)]:
            op = auto_augment.AugmentOp(
                name, 1, magnitude, {"img_mean": (124, 116, 104), "interpolation": Image.Resampling.BILINEAR}
            )
            with mock.patch.object(auto_augment, "_randomly_negate", lambda v, sign=sign: sign * v):
                tiles.append(np.array(op(source)))
    Image.fromarray(np.vstack(tiles)).save(path)


if __name__ == "__main__":
    main(sys.argv[1])
