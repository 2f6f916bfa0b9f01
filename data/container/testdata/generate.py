"""Writes the containers that container_test.go reads, with NumPy, pyarrow, Pillow and pickle. Run it in this folder."""

import gzip
import io
import json
import pickle
import struct
import tarfile
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from PIL import Image

NAMES = ["cat", "dog", "emu"]
SPLITS = {"train": range(4), "test": range(4, 6)}


def images(ids, height=6, width=7):
    i, y, x, c = np.ix_(ids, range(height), range(width), range(3))
    return ((31 * i + 7 * y + 3 * x + 101 * c) % 256).astype(np.uint8)


def labels(ids):
    return np.array([2 * i % 3 for i in ids])


def at(path):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    return Path(path)


def png(image):
    out = io.BytesIO()
    Image.fromarray(image).save(out, "PNG")
    return out.getvalue()


def idx(array):
    return struct.pack(f">HBB{array.ndim}I", 0, 8, array.ndim, *array.shape) + array.astype(np.uint8).tobytes()


def python2_batch(rows, y):
    """A batch as Python 2 pickled it, which Python 3 cannot write."""
    out = (
        b"\x80\x02}(U\x04datacnumpy.core.multiarray\n_reconstruct\ncnumpy\nndarray\n"
        b"K\x00\x85U\x01b\x87R(K\x01K%cM\x00\x0c\x86" % len(y)
    )
    out += (
        b"cnumpy\ndtype\nU\x02u1K\x00K\x01\x87R(K\x03U\x01|NNNJ\xff\xff\xff\xffJ\xff\xff\xff\xffK\x00tb\x89T"
        + struct.pack("<I", rows.size)
        + rows.tobytes()
    )
    out += b"tbU\x06labels](" + b"".join(b"K%c" % v for v in y) + b"eu."
    assert np.array_equal(pickle.loads(out, encoding="latin1")["data"], rows)
    return out


def archive(path, members):
    with tarfile.open(at(path), "w:gz", format=tarfile.USTAR_FORMAT) as tar:
        for name, content in members:
            header = tarfile.TarInfo(name)
            header.size = len(content)
            tar.addfile(header, io.BytesIO(content))


keras, medmnist = {}, {}
for split, ids in SPLITS.items():
    x, y = images(ids), labels(ids)
    keras |= {f"x_{split}": x[..., 0], f"y_{split}": y.astype(np.uint8)}
    medmnist |= {f"{split}_images": x, f"{split}_labels": y[:, None]}
    np.save(at(f"nchw/X_{split}.npy"), (x.transpose(0, 3, 1, 2) / 255).astype(np.float16).copy())
    np.save(f"nchw/y_{split}.npy", np.asfortranarray(np.eye(3, dtype=bool)[y]))
    np.savez(at(f"strings/{split}.npz"), images=x.astype(">i2"), labels=np.array(NAMES)[y], ids=list(ids))
    prefix = "idx/" + {"test": "t10k"}.get(split, split)
    at(prefix + "-images-idx3-ubyte.gz").write_bytes(gzip.compress(idx(x[..., 0]), mtime=0))
    at(prefix + "-labels-idx1-ubyte").write_bytes(idx(y))

    rows = images(ids, 32, 32).transpose(0, 3, 1, 2).reshape(len(ids), -1)
    at("cifar10/" + {"train": "data_batch_1", "test": "test_batch"}[split]).write_bytes(python2_batch(rows, y))
    batch = {b"data": rows, b"fine_labels": y.tolist(), b"coarse_labels": (y // 2).tolist()}
    at(f"cifar100/{split}").write_bytes(pickle.dumps(batch, {"train": 5, "test": 2}[split]))

    features = {"img": {"_type": "Image"}, "label": {"names": NAMES, "_type": "ClassLabel"}}
    table = pa.table({"img": [{"bytes": png(image), "path": "a.png"} for image in x], "label": y, "id": list(ids)})
    table = table.replace_schema_metadata({"huggingface": json.dumps({"info": {"features": features}})})
    half = len(ids) // 2
    for n, compression in enumerate(["snappy", "zstd"]):
        pq.write_table(
            table.slice(n * half, half),
            at(f"parquet/data/{split}-0000{n}-of-00002.parquet"),
            row_group_size=1,
            compression=compression,
        )
    archive(
        f"shards/{split}-000000.tar.gz",
        [m for i, image, v in zip(ids, x, y, strict=True) for m in [(f"{i}.cls", b"%d" % v), (f"{i}.png", png(image))]],
    )

np.savez(at("keras/mnist.npz"), **keras)
np.savez_compressed(at("medmnist/pathmnist_64.npz"), **medmnist)
at("cifar10/batches.meta").write_bytes(pickle.dumps({"label_names": NAMES}, 2))
