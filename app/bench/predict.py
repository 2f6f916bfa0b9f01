"""Measures onnxruntime on the CPU for `mp bench predict`, by the protocol of resident.go.

The folder "data" has model.onnx and the RGB pixels.
"""

import json
import pathlib
import statistics
import sys
import time
from typing import Any

import numpy as np
import onnxruntime


def classify(session: onnxruntime.InferenceSession, images: np.ndarray, batch: int) -> np.ndarray:
    return np.concatenate(
        [session.run(None, {"images": images[i : i + batch]})[0] for i in range(0, len(images), batch)]
    )


def time_passes(session: onnxruntime.InferenceSession, images: np.ndarray, batch: int, duration: float) -> list[float]:
    """Returns the seconds of each pass over the images. There is at least one."""
    seconds: list[float] = []
    while not seconds or sum(seconds) < duration:
        start = time.perf_counter()
        classify(session, images, batch)
        seconds.append(time.perf_counter() - start)
    return seconds


def find_best_batch(session: onnxruntime.InferenceSession, images: np.ndarray, duration: float) -> int:
    def seconds_per_image(batch: int) -> float:
        classify(session, images[:batch], batch)  # plans the memory for this shape
        return statistics.median(time_passes(session, images[:batch], batch, duration)) / batch

    return min([batch for batch in (1, 2, 4, 8, 16, 32) if batch < len(images)] + [len(images)], key=seconds_per_image)


def main(spec: dict[str, Any]) -> None:
    folder = pathlib.Path(spec["data"])
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = spec["threads"]
    session = onnxruntime.InferenceSession(folder / "model.onnx", options, providers=["CPUExecutionProvider"])
    preprocessing = json.loads(session.get_modelmeta().custom_metadata_map["preprocessing"])
    pixels = np.fromfile(folder / "pixels", np.uint8).reshape(spec["batch"], spec["size"], spec["size"], 3)[
        ..., : preprocessing["channels"]
    ]
    images = np.ascontiguousarray(
        ((pixels / 255 - preprocessing["mean"]) / preprocessing["std"]).transpose(0, 3, 1, 2), np.float32
    )
    batch = find_best_batch(session, images, spec["seconds"] / 4)
    logits = classify(session, images, batch)
    if not np.isfinite(logits).all():
        sys.exit("the logits are not finite")
    print(json.dumps({"name": f"onnxruntime, batch={batch}", "logits": logits.ravel().tolist()}), flush=True)
    for _ in sys.stdin:
        start = time.process_time()
        seconds = time_passes(session, images, batch, spec["seconds"])
        print(json.dumps({"seconds": seconds, "cpu": (time.process_time() - start) / len(seconds)}), flush=True)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
