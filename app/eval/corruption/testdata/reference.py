"""The corruptions of package corruption once more, plainly, with numpy, scipy and Pillow.

    reference.py golden FILE.png                     writes what the tests compare: some pixels of every corruption of a drawn picture
    reference.py corrupt DATA OUT NAME SEVERITY      writes a changed copy of the pictures of a folder with a folder for each class

Random numbers are those of the package, so that pictures agree pixel by pixel. pip install numpy scipy pillow
"""

import io
import math
import pathlib
import sys

import numpy as np
from PIL import Image
from scipy import ndimage, special, stats

GAMMA, ALL = 0x9E3779B97F4A7C15, (1 << 64) - 1


def mix(z):
    """SplitMix64's finaliser of an array of words."""
    z = np.asarray(z, np.uint64)
    with np.errstate(over="ignore"):
        z = (z ^ (z >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
        z = (z ^ (z >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return z ^ (z >> np.uint64(31))


def fnv(text):
    h = 0xCBF29CE484222325
    for b in text.encode():
        h = (h ^ b) * 0x100000001B3 & ALL
    return h


def key_of(seed, name):
    return int(mix(int(mix(seed + GAMMA & ALL)) ^ fnv(name)))


class Stream:
    def __init__(self, key, corruption):
        self.key, self.at = int(mix(key ^ fnv(corruption))), 0

    def uniform(self, low=0.0, high=1.0, shape=()):
        n = math.prod(shape)
        with np.errstate(over="ignore"):
            at = np.arange(self.at + 1, self.at + 1 + n, dtype=np.uint64) * np.uint64(GAMMA) + np.uint64(self.key)
        self.at += n
        u = ((mix(at) >> np.uint64(11)).astype(np.float64) + 0.5) * 2.0**-53
        u = low + (high - low) * u
        return u.reshape(shape) if shape else float(u[0])

    def normal(self, shape):
        return special.ndtri(self.uniform(shape=shape))


def blur(x, sigma):
    return ndimage.gaussian_filter(x, (sigma, sigma, 0)[: x.ndim], mode="nearest", truncate=4)


def zoom(x, factor):
    """The middle, enlarged to the picture's own size."""
    n = len(x)
    part = math.ceil(n / factor)
    top = (n - part) // 2
    x = ndimage.zoom(x[top : top + part, top : top + part], (factor, factor, 1)[: x.ndim], order=1, mode="nearest")
    trim = (len(x) - n) // 2
    return x[trim : trim + n, trim : trim + n]


def motion(x, radius, sigma, angle):
    width = 2 * math.ceil(radius) + 1
    weights = np.exp(-(np.arange(width) ** 2) / (2 * sigma**2))
    out, n = np.zeros_like(x), len(x)
    for i, w in enumerate(weights / weights.sum()):
        dy, dx = math.ceil(i * math.sin(math.radians(angle)) - 0.5), math.ceil(i * math.cos(math.radians(angle)) - 0.5)
        rows, columns = np.clip(np.arange(n) + dy, 0, n - 1), np.clip(np.arange(n) + dx, 0, n - 1)
        out += w * x[rows][:, columns]
    return out


def gaussian_noise(x, s, r, f):
    return x + [0.08, 0.12, 0.18, 0.26, 0.38, 0.04, 0.06, 0.08, 0.09, 0.1][s] * r.normal(x.shape)


def speckle_noise(x, s, r, f):
    return x + x * [0.15, 0.2, 0.35, 0.45, 0.6, 0.06, 0.1, 0.12, 0.16, 0.2][s] * r.normal(x.shape)


def shot_noise(x, s, r, f):
    c = [60, 25, 12, 5, 3, 500, 250, 100, 75, 50][s]
    return stats.poisson.ppf(r.uniform(shape=x.shape), x * c) / c * (x > 0)


def impulse_noise(x, s, r, f):
    c, u = [0.03, 0.06, 0.09, 0.17, 0.27, 0.01, 0.02, 0.03, 0.05, 0.07][s], r.uniform(shape=x.shape)
    return np.where(u < c / 2, 0, np.where(u < c, 1, x))


def gaussian_blur(x, s, r, f):
    return blur(x, [1, 2, 3, 4, 6, 0.4, 0.6, 0.7, 0.8, 1][s] * f)


def defocus_blur(x, s, r, f):
    radius, soft = [(3, 0.1), (4, 0.5), (6, 0.5), (8, 0.5), (10, 0.5), (0.3, 0.4), (0.4, 0.5), (0.5, 0.6), (1, 0.2), (1.5, 0.1)][s]
    reach = max(radius, 8)
    place = np.arange(-reach, reach + 1)
    disc = (place[:, None] ** 2 + place**2 <= radius**2).astype(float)
    disc = ndimage.gaussian_filter(disc, soft, mode="mirror", radius=2 if radius > 8 else 1)
    if f != 1:  # a larger pixel sees the share of each small one that it covers
        small = math.ceil((reach + 0.5) * f - 0.5)
        low, high = (np.arange(-small, small + 1)[:, None] - 0.5) / f, (np.arange(-small, small + 1)[:, None] + 0.5) / f
        share = np.clip(np.minimum(high, place + 0.5) - np.maximum(low, place - 0.5), 0, None)
        disc = share @ disc @ share.T
    return ndimage.convolve(x, (disc / disc.sum())[:, :, None], mode="mirror")


def glass_blur(x, s, r, f):
    sigma, far, times = [(0.7, 1, 2), (0.9, 2, 1), (1, 2, 3), (1.1, 3, 2), (1.5, 4, 2),
                         (0.05, 1, 1), (0.25, 1, 1), (0.4, 1, 1), (0.25, 1, 2), (0.4, 1, 2)][s]  # fmt: skip
    x, n, far = blur(x, sigma * f), len(x), max(math.floor(far * f + 0.5), 1)
    for _ in range(times):
        steps = np.floor(r.uniform(shape=(n - 2 * far, n - 2 * far, 2)) * 2 * far).astype(int) - far
        for i, h in enumerate(range(n - far, far, -1)):
            for j, w in enumerate(range(n - far, far, -1)):
                dx, dy = steps[i, j]
                x[h, w] = x[h + dy, w + dx]
    return blur(x, sigma * f)


def motion_blur(x, s, r, f):
    radius, sigma = [(10, 3), (15, 5), (15, 8), (15, 12), (20, 15), (6, 1), (6, 1.5), (6, 2), (8, 2), (9, 2.5)][s]
    return motion(x, radius * f, sigma * f, r.uniform(-45, 45))


def zoom_blur(x, s, r, f):
    factors = [np.arange(1, 1.11, 0.01), np.arange(1, 1.16, 0.01), np.arange(1, 1.21, 0.02), np.arange(1, 1.26, 0.02), np.arange(1, 1.31, 0.03)]
    factors = (factors + [np.arange(1, end, 0.01) for end in (1.06, 1.11, 1.16, 1.21, 1.26)])[s]
    return (x + sum(zoom(x, z) for z in factors)) / (len(factors) + 1)


def snow(x, s, r, f):
    mean, deviation, flake, least, radius, sigma, clear = [
        (0.1, 0.3, 3, 0.5, 10, 4, 0.8),
        (0.2, 0.3, 2, 0.5, 12, 4, 0.7),
        (0.55, 0.3, 4, 0.9, 12, 8, 0.7),
        (0.55, 0.3, 4.5, 0.85, 12, 8, 0.65),
        (0.55, 0.3, 2.5, 0.85, 12, 12, 0.55),
        (0.1, 0.2, 1, 0.6, 8, 3, 0.95),
        (0.1, 0.2, 1, 0.5, 10, 4, 0.9),
        (0.15, 0.3, 1.75, 0.55, 10, 4, 0.9),
        (0.25, 0.3, 2.25, 0.6, 12, 6, 0.85),
        (0.3, 0.3, 1.25, 0.65, 14, 12, 0.8),
    ][s]
    flakes = zoom(mean + deviation * r.normal(x.shape[:2]), max(flake * f, 1))
    flakes = np.clip(np.where(flakes < least, 0, flakes), 0, 1)
    flakes = motion(flakes, radius * f, sigma * f, r.uniform(-135, -45))
    grey = x @ [0.299, 0.587, 0.114]
    x = clear * x + (1 - clear) * np.maximum(x, 1.5 * grey[..., None] + 0.5)
    return x + (flakes + np.rot90(flakes, 2))[..., None]


def plasma(n, smoothness, r):
    size = max(2, 1 << (n - 1).bit_length())
    h, step, rough = np.zeros((size, size)), size, 100.0
    while step >= 2:
        half = step // 2
        corners = h[::step, ::step]
        total = corners + np.roll(corners, -1, 0)
        total = total + np.roll(total, -1, 1)
        h[half::step, half::step] = total / 4 + rough * r.uniform(-rough, rough, total.shape)
        middles = h[half::step, half::step]
        total = corners + np.roll(corners, -1, 1) + middles + np.roll(middles, 1, 0)
        h[::step, half::step] = total / 4 + rough * r.uniform(-rough, rough, total.shape)
        total = corners + np.roll(corners, -1, 0) + middles + np.roll(middles, 1, 1)
        h[half::step, ::step] = total / 4 + rough * r.uniform(-rough, rough, total.shape)
        step, rough = half, rough / smoothness
    return ((h - h.min()) / (h.max() - h.min()))[:n, :n]


def fog(x, s, r, f):
    thick, smoothness = [(1.5, 2), (2, 2), (2.5, 1.7), (2.5, 1.5), (3, 1.4), (0.2, 3), (0.5, 3), (0.75, 2.5), (1, 2), (1.5, 1.75)][s]
    most = x.max()
    return (x + thick * plasma(len(x), smoothness, r)[..., None]) * most / (most + thick)


def needle(ice, line, bright):
    """A line between two points that fades over its width."""
    n, width = len(ice), max(1.8 * (len(ice) / 224), 1)
    (y0, x0), (y1, x1) = np.array(line) * n
    y, x = np.mgrid[:n, :n]
    t = np.clip(((y - y0) * (y1 - y0) + (x - x0) * (x1 - x0)) / max((y1 - y0) ** 2 + (x1 - x0) ** 2, 1e-9), 0, 1)
    far = np.hypot(y - y0 - t * (y1 - y0), x - x0 - t * (x1 - x0))
    np.maximum(ice, bright * (1 - far / width), out=ice)


def frost(x, s, r, f):
    ours, theirs = [(1, 0.4), (0.8, 0.6), (0.7, 0.7), (0.65, 0.7), (0.6, 0.75), (1, 0.2), (1, 0.3), (0.9, 0.4), (0.85, 0.4), (0.75, 0.45)][s]
    thick, ice, layer = r.uniform(0.35, 0.75), np.zeros(x.shape[:2]), plasma(len(x), 1.5, r)
    for _ in range(24):
        y, x0, angle, long, bright = r.uniform(), r.uniform(), r.uniform(0, 2 * math.pi), r.uniform(0.15, 0.45), r.uniform(0.4, 1)
        start, way = np.array([y, x0]), long * np.array([math.sin(angle), math.cos(angle)])
        needle(ice, (start, start + way), bright)
        for i in range(10):
            at = (i + 0.5) / 10
            for turn in (-math.pi / 3, math.pi / 3):
                branch = 0.5 * long * (1 - at) * r.uniform(0.5, 1)
                end = start + at * way + branch * np.array([math.sin(angle + turn), math.cos(angle + turn)])
                needle(ice, (start + at * way, end), bright * r.uniform(0.5, 1))
    ice = thick + 0.4 * (layer - 0.5) + 0.4 * ice
    return ours * x + theirs * np.clip(ice[..., None] * [0.87, 1, 1.07], 0, 1)


def brightness(x, s, r, f):
    value = x.max(2, keepdims=True)
    more = np.clip(value + [0.1, 0.2, 0.3, 0.4, 0.5, 0.05, 0.1, 0.15, 0.2, 0.3][s], 0, 1)
    return np.where(value > 0, x / np.where(value > 0, value, 1), 1) * more


def saturate(x, s, r, f):
    times, more = [(0.3, 0), (0.1, 0), (2, 0), (5, 0.1), (20, 0.2), (0.3, 0), (0.1, 0), (1.5, 0), (2, 0.1), (2.5, 0.2)][s]
    value, least = x.max(2, keepdims=True), x.min(2, keepdims=True)
    pale = value == least
    before = np.where(pale, 0, 1 - least / np.where(value > 0, value, 1))
    after = np.clip(times * before + more, 0, 1)
    away = np.where(pale, [0, 1, 1] * value, (value - x) / np.where(pale, 1, before))  # grey has the hue of red
    return value - away * after


def contrast(x, s, r, f):
    mean = x.mean((0, 1))
    return (x - mean) * [0.4, 0.3, 0.2, 0.1, 0.05, 0.75, 0.5, 0.4, 0.3, 0.15][s] + mean


def elastic_transform(x, s, r, f):
    far, smooth, corners = [(488, 170.8, 24.4), (488, 19.52, 48.8), (12.2, 2.44, 4.88), (17.08, 2.44, 4.88), (29.28, 2.44, 4.88),
                            (0, 0, 2.56), (1.6, 6.4, 2.24), (2.56, 1.92, 1.92), (3.2, 1.28, 1.6), (3.2, 0.96, 0.96)][s]  # fmt: skip
    n = len(x)
    middle, third = n // 2, n // 3
    points = np.array([[middle + third, middle + third], [middle + third, middle - third], [middle - third, middle - third]], float)
    moved = points + f * r.uniform(-corners, corners, (3, 2))
    back = np.linalg.solve(np.c_[moved, np.ones(3)], points)  # of (x, y, 1)
    v, u = np.mgrid[:n, :n].astype(float)
    from_x, from_y = np.moveaxis(np.stack([u, v, np.ones_like(u)], 2) @ back, 2, 0)
    x = np.stack([ndimage.map_coordinates(c, [from_y, from_x], order=1, mode="mirror") for c in np.moveaxis(x, 2, 0)], 2)
    dx, dy = (ndimage.gaussian_filter(r.uniform(-1, 1, (n, n)), smooth * f, mode="reflect", truncate=3) * far * f * f for _ in range(2))
    return np.stack([ndimage.map_coordinates(c, [v + dy, u + dx], order=1, mode="reflect") for c in np.moveaxis(x, 2, 0)], 2)


def pixelate(x, s, r, f):
    n = len(x)
    small = int(n * [0.6, 0.5, 0.4, 0.3, 0.25, 0.95, 0.9, 0.85, 0.75, 0.65][s])
    return np.array(picture(x).resize((small, small), Image.Resampling.BOX).resize((n, n), Image.Resampling.BOX)) / 255


def jpeg_compression(x, s, r, f):
    file = io.BytesIO()
    picture(x).save(file, "JPEG", quality=[25, 18, 15, 10, 7, 80, 65, 58, 50, 40][s])
    return np.array(Image.open(file)) / 255


CORRUPTIONS = [
    gaussian_noise, shot_noise, impulse_noise, defocus_blur, glass_blur, motion_blur, zoom_blur, snow, frost, fog, brightness,
    contrast, elastic_transform, pixelate, jpeg_compression, speckle_noise, gaussian_blur, saturate,
]  # fmt: skip


def picture(x):
    return Image.fromarray(np.floor(np.clip(x, 0, 1) * 255 + 0.5).astype(np.uint8))


def apply(change, pixels, severity, key):
    """A changed copy of pixels [H H 3], 8 bits, at a severity from 1."""
    level, unit = (severity + 4, 1) if len(pixels) == 32 else (severity - 1, len(pixels) / 224)  # CIFAR-10-C's constants follow ImageNet-C's
    return np.array(picture(change(pixels / 255, level, Stream(key, change.__name__), unit)))


def drawn(n):
    """A picture that the tests draw too: slopes, stripes and a dark disc."""
    y, x = np.mgrid[:n, :n]
    p = np.stack([255 * x // n, 255 * y // n, 255 * (x + y) // (2 * n)], 2)
    p[(8 * x // n + 8 * y // n) % 2 == 1] //= 2
    p[(2 * x - n) ** 2 + (2 * y - n) ** 2 < n * n // 4] //= 4
    return p.astype(np.uint8)


def golden(path):
    """Eight by eight pixels of each result: a column for each corruption, a row for each severity of 64 pixels, one of 224, and each of 32."""
    rows = []
    for n, severity in [(64, 1), (64, 2), (64, 3), (64, 4), (64, 5), (224, 4), (32, 1), (32, 2), (32, 3), (32, 4), (32, 5)]:
        at = np.arange(8) * n // 8 + n // 16
        rows.append(np.hstack([apply(c, drawn(n), severity, key_of(7, "drawn"))[at][:, at] for c in CORRUPTIONS]))
    Image.fromarray(np.vstack(rows)).save(path)


def corrupt(data, out, name, severity):
    """The pictures have their names in DATA as the program sees them, such as val/abbey/1.png."""
    data, change = pathlib.Path(data), next(c for c in CORRUPTIONS if c.__name__ == name)
    for file in sorted(data.rglob("*.png")):
        to = pathlib.Path(out) / file.relative_to(data)
        to.parent.mkdir(parents=True, exist_ok=True)
        pixels = np.array(Image.open(file).convert("RGB"))
        Image.fromarray(apply(change, pixels, int(severity), key_of(0, str(file.relative_to(data))))).save(to)


if __name__ == "__main__":
    {"golden": golden, "corrupt": corrupt}[sys.argv[1]](*sys.argv[2:])
