"""Prints the most likely class of each JPEG file in a folder, as a careful user of onnxruntime and Pillow would.

onnxpredict.py MODEL FOLDER THREADS

Each thread decodes and classifies its own images, so that no core waits for another.
"""

import json
import pathlib
import sys
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import onnxruntime
from PIL import Image


def main(model: str, folder: pathlib.Path, threads: int) -> None:
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    session = onnxruntime.InferenceSession(model, options, providers=["CPUExecutionProvider"])
    preprocessing = json.loads(session.get_modelmeta().custom_metadata_map["preprocessing"])
    mean, std = (255 * np.array(preprocessing[key], np.float32).reshape(3, 1, 1) for key in ("mean", "std"))
    size = preprocessing["size"]

    def classify(path: pathlib.Path) -> str:
        with Image.open(path) as image:
            width, height = (side * preprocessing["resize"] // min(image.size) for side in image.size)
            left, top = round((width - size) / 2), round((height - size) / 2)
            crop = image.resize((width, height), Image.Resampling.BILINEAR).crop((left, top, left + size, top + size))
        x = (np.ascontiguousarray(np.asarray(crop).transpose(2, 0, 1), np.float32) - mean) / std
        return f"{path.name} {session.run(None, {'images': x[None]})[0].argmax()}"

    with ThreadPoolExecutor(threads) as pool:
        print("\n".join(pool.map(classify, sorted(folder.glob("*.jpg")))))


if __name__ == "__main__":
    main(sys.argv[1], pathlib.Path(sys.argv[2]), int(sys.argv[3]))
