"""Checks mp_trainer's metrics against scikit-learn, and its Pillow inputs against files.

Arguments: a run, and its folder of images by class.
"""

import io
import pathlib
import sys
import tempfile
import warnings

import mp_trainer
import numpy as np
from PIL import Image
from sklearn import metrics

run, photos = sys.argv[1:]
OPTIONS = {"threads": 1, "quiet": True}


def check_metrics():
    got, rows = mp_trainer.evaluate(run, split="all", **OPTIONS), mp_trainer.predict(run, photos, top=0, **OPTIONS)
    classes = [c["name"] for c in got["per_class"]]
    labels = [classes.index(row["image"].split("/")[1]) for row in rows]
    probabilities = np.array([np.array(row["probabilities"])[np.argsort(row["labels"])] for row in rows])
    predicted = probabilities.argmax(1)
    np.testing.assert_allclose(got["balanced_accuracy"], 100 * metrics.balanced_accuracy_score(labels, predicted))
    np.testing.assert_allclose(got["macro_f1"], 100 * metrics.f1_score(labels, predicted, average="macro"))
    aucs = metrics.roc_auc_score(labels, probabilities, multi_class="ovr", average=None)
    np.testing.assert_allclose([c["auc"] for c in got["per_class"]] + [got["auc"]], [*aucs, aucs.mean()], atol=1e-3)


def check_pillow_images(folder):
    source = Image.open(next(pathlib.Path(photos).glob("*/*.png")))
    exif = Image.Exif()
    exif[0x0112] = 6  # rotated
    files = [folder / name for name in ("rgb.png", "gray.png", "palette.png", "16.png", "rotated.png")]
    deep = Image.fromarray(np.array(source.convert("L")).astype(np.uint16) * 257)
    for image, file in zip((source, source.convert("L"), source.convert("P"), deep, source), files, strict=True):
        image.save(file, **({"exif": exif} if file.stem == "rotated" else {}))
    truncated = Image.open(io.BytesIO(files[0].read_bytes()[:500]))
    want = mp_trainer.predict(run, [*files, files[0], files[0], files[3]], **OPTIONS)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        got = mp_trainer.predict(
            run, [*map(Image.open, files), files[0], truncated, source.convert("CMYK"), deep.convert("I")], **OPTIONS
        )
    assert "truncated" in got.pop(6)["error"], got
    assert [row["image"] for row in got] == [*map(str, files), str(files[0]), "<image 7>", "<image 8>"], got
    np.testing.assert_allclose([row["probabilities"] for row in got], [row["probabilities"] for row in want], atol=1e-6)
    assert [text.split(":")[0] for text in got.skipped] == ["<image 6>"], got.skipped
    assert any("skipped 1 of 9" in str(w.message) for w in caught), caught
    assert mp_trainer.predict(run, source.copy(), **OPTIONS)[0]["labels"] == want[0]["labels"]


check_metrics()
with tempfile.TemporaryDirectory() as scratch:
    check_pillow_images(pathlib.Path(scratch))
