"""Writes image files in many variants of each format to a folder: python variants.py DIR.

NAME.rgb has the pixels that Pillow reads from NAME, composited on blue. NAME.refused instead has
the text that must be in the error.
"""

import io
import itertools
import struct
import sys
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image, ImageOps

OUT = Path(sys.argv[1])
W, H = 21, 19
RANDOM = np.random.default_rng(0)
RGBA = RANDOM.integers(0, 256, (H, W, 4), dtype="u1")


def accept(name: str, file: bytes, reference: bytes | None = None) -> None:
    """Writes a file and its pixels. reference is an equivalent file, for variants that Pillow misreads."""
    m = np.asarray(ImageOps.exif_transpose(Image.open(io.BytesIO(reference or file))).convert("RGBA")).astype(int)
    blended = (m[..., :3] * m[..., 3:] + np.array([0, 0, 255]) * (255 - m[..., 3:]) + 127) // 255
    (OUT / name).write_bytes(file)
    (OUT / f"{name}.rgb").write_bytes(blended.astype("u1").tobytes())


def refuse(name: str, file: bytes, feature: str) -> None:
    (OUT / name).write_bytes(file)
    (OUT / f"{name}.refused").write_text(feature)


def save(m: Image.Image, kind: str, **options: Any) -> bytes:
    b = io.BytesIO()
    m.save(b, kind, **options)
    return b.getvalue()


def tiff(a: np.ndarray, tags: dict[int, list[int]], storage: str = "") -> bytes:
    """Returns a TIFF of the samples a. storage has the words of write_tiffs."""
    order, big = ">" if "MM" in storage else "<", "big" in storage
    rows, columns = (16, 16) if "tiles" in storage else (256, 256) if "patch" in storage else (7, W)
    blocks = []
    for plane in np.split(a, a.shape[2], 2) if "planar" in storage else [a]:
        for y, x in itertools.product(range(0, H, rows), range(0, W, columns)):
            block = plane[y : y + rows, x : x + columns]
            if columns != W:
                block = np.pad(block, ((0, rows - block.shape[0]), (0, columns - block.shape[1]), (0, 0)))
            if "predictor" in storage:
                block = np.diff(block, axis=1, prepend=np.zeros_like(block[:, :1]))
            data = block.astype(a.dtype.newbyteorder(order)).tobytes()
            data = zlib.compress(data) if "deflate" in storage else data
            blocks.append(
                np.packbits(np.unpackbits(np.frombuffer(data, "u1")), bitorder="little").tobytes()
                if "reversed" in storage
                else data
            )
    sizes = [len(b) for b in blocks]
    offsets = list(itertools.accumulate([16] + sizes[:-1]))
    tags = (
        {
            256: [W],
            257: [H],
            258: [8 * a.itemsize] * a.shape[2],
            277: [a.shape[2]],
            259: [8 if "deflate" in storage else 1],
        }
        | {tag: [2] for tag, word in {266: "reversed", 284: "planar", 317: "predictor"}.items() if word in storage}
        | (
            {273: offsets, 278: [rows], 279: sizes}
            if columns == W
            else {322: [columns], 323: [rows], 324: offsets, 325: sizes}
        )
        | tags
    )
    word, body, entries = "Q" if big else "I", b"".join(blocks), b""
    for tag, values in sorted(tags.items()):
        kind, code = (16 if big else 4, word) if tag in (273, 279, 324, 325) else (3, "H")
        value = struct.pack(f"{order}{len(values)}{code}", *values)
        if len(value) > struct.calcsize(word):
            body, value = body + value, struct.pack(order + word, 16 + len(body))
        entries += struct.pack(f"{order}HH{word}", tag, kind, len(values)) + value.ljust(struct.calcsize(word), b"\0")
    head = (
        struct.pack(order + "HHHQ", 43, 8, 0, 16 + len(body))
        if big
        else struct.pack(order + "HI8x", 42, 16 + len(body))
    )
    return (
        (b"MM" if order == ">" else b"II")
        + head
        + body
        + struct.pack(order + ("Q" if big else "H"), len(tags))
        + entries
        + bytes(8)
    )


def write_tiffs() -> None:
    deep = RANDOM.integers(0, 65536, (H, W, 4), dtype="u2")
    kinds = {
        "grey": (RGBA[..., :1], {262: [1]}),
        "inverted": (RGBA[..., :1], {262: [0]}),
        "palette": (RGBA[..., :1], {262: [3], 320: RANDOM.integers(0, 65536, 768).tolist()}),
        "rgb": (RGBA[..., :3], {262: [2]}),
        "rgb-one-size": (RGBA[..., :3], {262: [2], 258: [8], 274: [3]}),
        "rgba": (RGBA, {262: [2], 338: [2]}),
        "premultiplied": (np.minimum(RGBA, RGBA[..., 3:]), {262: [2], 338: [1]}),
        "cmyk": (RGBA, {262: [5]}),
        "rgb16": (deep[..., :3], {262: [2]}),
        "rgba16": (deep, {262: [2], 338: [2]}),
        "cmyk16": (deep, {262: [5]}),
    }
    options = [
        ("", "tiles", "patch"),
        ("", "planar"),
        ("", "deflate", "deflate predictor", "deflate reversed"),
        ("", "MM", "big", "MM big"),
    ]
    for (kind, (a, tags)), words in itertools.product(kinds.items(), itertools.product(*options)):
        if RANDOM.random() < 0.3:
            accept("-".join([kind, *words]) + ".tif", tiff(a, tags, " ".join(words)), tiff(a, tags))
    # Pillow checks the writer above, in the combinations that it implements.
    for storage in "patch planar", "tiles planar deflate predictor MM", "big", "deflate reversed":
        accept(f"direct {storage}.tif", tiff(RGBA[..., :3], {262: [2]}, storage))
    accept("unused predictor.tif", tiff(RGBA[..., :3], {262: [2], 317: [2]}))
    rgb = Image.fromarray(RGBA[..., :3])
    for mode, compression in itertools.product(
        ["1", "L", "P", "RGB", "RGBA", "CMYK"], ["raw", "tiff_lzw", "packbits", "tiff_adobe_deflate"]
    ):
        accept(f"{mode}-{compression}.tif", save(rgb.convert(mode), "TIFF", compression=compression))
    for compression, photometric, fill_order in itertools.product(["group3", "group4", "tiff_lzw"], [0, 1], [1, 2]):
        file = save(rgb.convert("1"), "TIFF", compression=compression, tiffinfo={262: photometric, 266: fill_order})
        accept(f"{compression}-{photometric}-{fill_order}.tif", file)
    accept("inverted-jpeg.tif", save(rgb.convert("L"), "TIFF", compression="jpeg", tiffinfo={262: 0}))
    refuse("fax-2d.tif", save(rgb.convert("1"), "TIFF", compression="group3", tiffinfo={292: 1}), "two-dimensional")
    refuse("fax-rle.tif", save(rgb.convert("1"), "TIFF", compression="tiff_ccitt"), "CCITT RLE")
    for mode, feature in {
        "F": "floating-point",
        "I": "signed",
        "LA": "alpha",
        "YCbCr": "YCbCr",
        "RGBX": "4 channels",
    }.items():
        refuse(f"{mode}.tif", save(rgb.convert(mode), "TIFF"), feature)
    for feature, changed in {
        "CIELAB": {262: [8]},
        "raw sensor": {262: [32803]},
        "3 channels": {262: [1], 258: [8]},
        "12-bit": {258: [12] * 3},
        "different sizes": {258: [5, 6, 5]},
        "Zstandard": {259: [50000]},
        "JPEG 2000": {259: [33005]},
        "old-style JPEG": {259: [6]},
        "predictor 3": {317: [3]},
        "predictor with PackBits": {259: [32773], 317: [2]},
        "three-dimensional": {32997: [4]},
        "planar, CMYK": {259: [7], 284: [2]},
        "inks": {262: [5], 332: [2]},
    }.items():
        refuse(f"{feature}.tif", tiff(RGBA[..., :3], {262: [2]} | changed), feature)


def bmp(
    bits: int,
    pixels: bytes,
    header: int = 40,
    compression: int = 0,
    masks: Sequence[int] = (),
    height: int = H,
    gap: int = 0,
) -> bytes:
    colors = 1 << bits if bits <= 8 else 0
    if header == 12:
        head = struct.pack("<IHHHH", 12, W, H, 1, bits) + RGBA.tobytes()[: 3 * colors]
    else:
        head = struct.pack(f"<IiiHHI20x{len(masks)}I", header, W, height, 1, bits, compression, *masks).ljust(
            header, b"\0"
        )
        head += RGBA.tobytes()[: 4 * colors]
    return b"BM" + struct.pack("<I4xI", 0, 14 + len(head) + gap) + head + bytes(gap) + pixels


def write_bmps() -> None:
    def noise(bits: int) -> bytes:
        return RANDOM.bytes((W * bits + 31) // 32 * 4 * H)

    for bits, header, height, gap in itertools.product([1, 4, 8, 16, 24, 32], [12, 40, 56, 108, 124], [H, -H], [0, 6]):
        accept(f"{bits}-{header}-{height}-{gap}.bmp", bmp(bits, noise(bits), header, height=height, gap=gap))
    for i, (bits, header, masks) in enumerate(
        [
            (16, 40, [0xF800, 0x7E0, 0x1F]),
            (16, 108, [0x7C00, 0x3E0, 0x1F]),
            (32, 40, [0xFF0000, 0xFF00, 0xFF]),
            (32, 124, [0xFF0000, 0xFF00, 0xFF, 0xFF000000]),
            (32, 56, [0xFF, 0xFF00, 0xFF0000, 0xFF000000]),
            (32, 108, [0xFF000000, 0xFF0000, 0xFF00, 0]),
        ]
    ):
        accept(f"fields-{i}.bmp", bmp(bits, noise(bits), header, 3, masks))
    for bits, compression in (8, 1), (4, 2):
        # Each row has a run, six literal pixels and another run. The last one ends the bitmap.
        rows = [
            bytes([5, 17 * y % 256, 0, 6]) + RANDOM.bytes(6 if bits == 8 else 4) + bytes([W - 11, 7 * y])
            for y in range(H)
        ]
        accept(f"rle{bits}.bmp", bmp(bits, b"\0\0".join(rows) + b"\0\1", compression=compression))
    skipped = np.zeros((H, 24), "u1")
    skipped[0, :2], skipped[3, 6:9] = 9, 5
    accept("rle-delta.bmp", bmp(8, bytes([2, 9, 0, 2, 4, 3, 3, 5, 0, 1]), compression=1), bmp(8, skipped.tobytes()))
    refuse("embedded.bmp", bmp(0, bytes(99), compression=5), "PNG compression")
    refuse("64.bmp", bmp(64, noise(64)), "64 bits per pixel")
    refuse("os2.bmp", bmp(24, noise(24), 64), "header of 64 bytes")
    refuse("scattered.bmp", bmp(16, noise(16), 40, 3, [0xF001, 0x7E0, 0x1E]), "bit fields")


def write_others() -> None:
    rgba = Image.fromarray(RGBA)
    rgb, gray = rgba.convert("RGB"), rgba.convert("L")
    for bits in 1, 2, 4:
        accept(f"palette{bits}.png", save(rgb.quantize(1 << bits), "PNG", bits=bits, transparency=bytes([0, 99])))
    accept("keyed-rgb.png", save(rgb, "PNG", transparency=rgb.getpixel((0, 0))))
    accept("keyed-grey.png", save(gray, "PNG", transparency=gray.getpixel((0, 0))))
    accept("animation.png", save(rgba, "PNG", save_all=True, append_images=[rgba.rotate(180)]))
    refuse("apple.png", b"\x89PNG\r\n\x1a\n\0\0\0\4CgBI" + bytes(8) + save(rgb, "PNG")[8:], "CgBI")
    accept("interlaced.gif", save(rgb.quantize(64), "GIF", interlace=True, transparency=5))
    framed = Image.new("RGBA", (W + 8, H + 8))
    framed.paste(rgba, (4, 4))
    for (name, m), lossless in itertools.product({"full": rgba, "framed": framed}.items(), [False, True]):
        accept(f"{name}-{lossless}.webp", save(m, "WEBP", lossless=lossless, alpha_quality=50))
        accept(
            f"{name}-{lossless}-animation.webp",
            save(m, "WEBP", lossless=lossless, save_all=True, append_images=[m.rotate(180)]),
        )
    for subsampling in 0, 1, 2:
        accept(f"subsampling{subsampling}.jpg", save(rgb, "JPEG", subsampling=subsampling, restart_marker_rows=1))
    accept("rgb.jpg", save(rgb, "JPEG", keep_rgb=True))
    exif = Image.Exif()
    exif[0x0112] = 6
    accept("garbage-before-exif.jpg", save(rgb, "JPEG", exif=exif).replace(b"\xff\xe1", b"\0\7\xff\xe1", 1))
    refuse("12-bit.jpg", save(rgb, "JPEG").replace(b"\xff\xc0\0\x11\x08", b"\xff\xc1\0\x11\x0c", 1), "precision 12")
    accept("carriage-returns.ppm", b"P6\r# a comment\r21 19\r255\r" + rgb.tobytes())
    pam = b"P7\nWIDTH 21\nHEIGHT 19\nDEPTH 4\nMAXVAL 255\nTUPLTYPE %s\nENDHDR\n"
    accept("rgba.pam", pam % b"RGB_ALPHA" + rgba.tobytes(), save(rgba, "PNG"))
    refuse("cmyk.pam", pam % b"CMYK" + rgba.tobytes(), "CMYK")
    refuse("bitmap.pnm", save(rgb.convert("1"), "PPM"), "PBM")
    refuse("scan.png", bytes(128) + b"DICM" + bytes(99), "DICOM")
    refuse("pointer.jpg", b"version https://git-lfs.github.com/spec/v1\n", "git lfs pull")


write_tiffs()
write_bmps()
write_others()
