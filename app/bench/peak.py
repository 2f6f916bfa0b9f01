"""Times products of square matrices on the CPU for `mp bench`, in every library at hand.

Prints {"seconds": [...]}, one value per product.

No library is the fastest on every processor: MKL, for example, is slow on AMD's.
"""

import json
import sys
import time
from collections.abc import Callable
from typing import Any

import torch

PRODUCTS = 6  # per library


def main(spec: dict[str, Any]) -> None:
    torch.set_num_threads(spec["threads"])
    a, b = torch.randn(2, spec["size"], spec["size"], dtype=torch.bfloat16 if spec["mode"] == "bf16" else torch.float32)
    out = torch.empty_like(a)
    libraries: list[Callable[[], object]] = [lambda: torch.mm(a, b, out=out)]
    if spec["mode"] != "bf16":  # for which torch.mm calls oneDNN
        if torch.backends.mkldnn.is_available():
            rows, weight = a.to_mkldnn(), b.to_mkldnn()
            libraries.append(lambda: torch.ops.aten.mkldnn_linear(rows, weight))
        libraries.append(lambda: a.numpy() @ b.numpy())  # OpenBLAS; last, because its idle threads spin
    seconds = []
    for multiply in libraries:
        for _ in range(PRODUCTS):
            start = time.perf_counter()
            multiply()
            seconds.append(time.perf_counter() - start)
    print(json.dumps({"seconds": seconds}))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
