"""Runs without a network: pip finds small wheels in a folder."""

import hashlib
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest
import zipfile
from typing import Any
from unittest import mock

from mp_trainer import libtorch

HERE = pathlib.Path(__file__).resolve().parent
FILES = {  # name in a wheel, and whether a machine without a GPU keeps it
    "torch/lib/libtorch_cpu.so": True,
    "torch/lib/libc10.so": True,
    "torch/lib/libgomp.so.1": True,
    "torch/version.py": True,
    "torch/lib/libtorch_cuda.so": False,
    "torch/lib/libtorch_python.so": False,
    "torch/nn/modules.py": False,
    "torch-2.11.0.dist-info/licenses/LICENSE": True,
}


def write_wheel(folder: pathlib.Path, version: str) -> str:
    """Writes a small torch wheel whose files contain its version, and returns its SHA-256."""
    folder.mkdir(parents=True, exist_ok=True)
    wheel = folder / f"torch-{version}-py3-none-manylinux_2_28_x86_64.whl"
    with zipfile.ZipFile(wheel, "w") as z:
        for name in FILES:
            z.writestr(name.replace("2.11.0", version), version)
        z.writestr(f"torch-{version}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: torch\nVersion: {version}\n")
        z.writestr(
            f"torch-{version}.dist-info/WHEEL",
            "Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: py3-none-manylinux_2_28_x86_64\n",
        )
        z.writestr(f"torch-{version}.dist-info/RECORD", "")
    return hashlib.sha256(wheel.read_bytes()).hexdigest()


class Fetching(unittest.TestCase):
    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        self.dir = pathlib.Path(temporary.name)
        self.list = self.dir / "list.txt"
        self.list.write_text(f"torch===2.11.0 --hash=sha256:{write_wheel(self.dir / 'index', '2.11.0')}\n")
        self.environment = {
            "XDG_CACHE_HOME": f"{self.dir}/cache",
            "PIP_NO_INDEX": "1",
            "PIP_QUIET": "1",
            "PIP_FIND_LINKS": f"{self.dir}/index",
            "PIP_CONFIG_FILE": os.devnull,
        }
        for change in (
            mock.patch.dict(os.environ, self.environment),
            mock.patch.object(libtorch, "CPU", ([str(self.list)], 1e6)),
            mock.patch.object(libtorch, "has_gpu", lambda: False),
            mock.patch.object(libtorch, "installed", lambda: None),
        ):
            change.start()
            self.addCleanup(change.stop)

    def fails(self, *words: str) -> None:
        with self.assertRaises(libtorch.Unavailable) as caught:
            libtorch.folder()
        for word in words:
            self.assertIn(word, str(caught.exception))
        self.assertNotIn("\n", str(caught.exception))
        self.assertIsNone(libtorch.there())
        self.assertEqual(list((self.dir / "cache/mp-trainer").glob("*.part-*")), [])

    def test_keeps_what_runs_here_and_fetches_it_once(self) -> None:
        killed = self.dir / "cache/mp-trainer/libtorch-2.11.0.part-killed"
        killed.mkdir(parents=True)
        folder = pathlib.Path(libtorch.folder())
        self.assertFalse(killed.exists())
        self.assertEqual({name: (folder.parents[1] / name).exists() for name in FILES}, FILES)
        with mock.patch.object(libtorch, "download", side_effect=AssertionError("fetched again")):
            self.assertEqual(libtorch.folder(), str(folder))

    def test_of_two_that_start_together_one_fetches(self) -> None:
        script = f"""if True:
            from mp_trainer import libtorch
            libtorch.CPU = ([{str(self.list)!r}], 1e6)
            libtorch.has_gpu, libtorch.installed = lambda: False, lambda: None
            print(libtorch.folder())"""
        both = [
            subprocess.Popen(
                [sys.executable, "-c", script], cwd=HERE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
            )
            for _ in range(2)
        ]
        said = [p.communicate() for p in both]
        self.assertEqual({out for out, _ in said}, {f"{self.dir}/cache/mp-trainer/libtorch-2.11.0/torch/lib\n"}, said)
        self.assertEqual(sum("first run only" in err for _, err in said), 1, said)

    def test_old_driver_gets_no_cuda(self) -> None:
        for version, folder in (12040, "libtorch-2.11.0"), (13000, "libtorch-2.11.0-gpu"):
            driver = mock.Mock(cuDriverGetVersion=lambda out, version=version: setattr(out.contents, "value", version))
            with (
                mock.patch.multiple(libtorch, has_gpu=lambda: True, GPU=libtorch.CPU),
                mock.patch("ctypes.CDLL", return_value=driver),
            ):
                self.assertEqual(libtorch.folder(), f"{self.dir}/cache/mp-trainer/{folder}/torch/lib")

    def test_refuses_other_bytes(self) -> None:
        self.list.write_text(f"torch===2.11.0 --hash=sha256:{'0' * 64}\n")
        self.fails("SHA-256", "pip config list", "install torch==2.11.0")

    def test_says_that_there_is_no_network(self) -> None:
        with mock.patch.dict(os.environ, {"PIP_FIND_LINKS": f"{self.dir}/nothing"}):
            self.fails("check the network", "install torch==2.11.0")

    def test_says_that_there_is_no_space(self) -> None:
        with mock.patch.object(libtorch, "CPU", ([str(self.list)], 1e18)):
            self.fails("free some space", "XDG_CACHE_HOME")

    def test_says_that_there_is_no_home(self) -> None:
        refused = self.assertRaisesRegex(libtorch.Unavailable, "no home folder.* XDG_CACHE_HOME")
        with (
            mock.patch.dict(os.environ, {"XDG_CACHE_HOME": ""}),
            mock.patch.object(os.path, "expanduser", lambda path: path),
            refused,
        ):
            libtorch.folder()

    def test_says_that_the_cache_cannot_be_written(self) -> None:
        (self.dir / "cache").write_text("a file")
        self.fails("XDG_CACHE_HOME")


class Installed(unittest.TestCase):
    def found(
        self, version: str, cuda: str | None = None, gpu: bool = False, driver: int = 13, downloaded: str | None = None
    ) -> bool:
        with tempfile.TemporaryDirectory() as site:
            lib = pathlib.Path(site, "torch/lib")
            lib.mkdir(parents=True)
            (lib / "libtorch_cpu.so").touch()
            (lib.parent / "__init__.py").write_text("raise AssertionError('imported')")
            (lib.parent / "version.py").write_text(
                f"__all__ = ['__version__']\n__version__ = '{version}'\ncuda: Optional[str] = {cuda!r}\n"
            )
            if cuda:
                (lib / "libtorch_cuda.so").touch()
            machine = mock.patch.multiple(
                libtorch, has_gpu=lambda: gpu, driver_cuda=lambda: driver, own=lambda gpu: downloaded
            )
            with mock.patch.object(sys, "path", [site]), machine, mock.patch.dict(sys.modules):
                sys.modules.pop("torch", None)
                return libtorch.installed() == str(lib)

    def test_takes_a_torch_of_its_version_only(self) -> None:
        self.assertEqual(
            [self.found(v) for v in ("2.11.0", "2.11.0+cpu", "2.11.1", "2.1.0", "2.15.0+cu130")],
            [True, True, False, False, False],
        )

    def test_with_a_gpu_takes_a_torch_for_cuda_only(self) -> None:
        builds = ("2.11.0+cu130", "13.0"), ("2.11.0+cu128", "12.8"), ("2.11.0+cpu", None), ("2.11.0+rocm7.0", None)
        self.assertEqual([self.found(version, cuda, gpu=True) for version, cuda in builds], [True, True, False, False])

    def test_prefers_an_earlier_download_to_cuda_12_if_the_driver_runs_it(self) -> None:
        self.assertEqual(
            [self.found("2.11.0+cu128", "12.8", True, driver, "cache") for driver in (12, 13)], [True, False]
        )


class WSL(unittest.TestCase):
    def has_gpu(self, **driver: Any) -> bool:
        with (
            mock.patch("glob.glob", return_value=[]),
            mock.patch("os.path.exists", lambda path: path == "/dev/dxg"),
            mock.patch("ctypes.CDLL", **driver),
        ):
            return libtorch.has_gpu()

    def test_has_a_gpu_only_if_nvidias_driver_finds_one(self) -> None:
        self.assertFalse(self.has_gpu(side_effect=OSError("libcuda.so.1: cannot open shared object file")))
        self.assertFalse(self.has_gpu(return_value=mock.Mock(cuInit=lambda flags: 100)))  # CUDA_ERROR_NO_DEVICE
        self.assertTrue(self.has_gpu(return_value=mock.Mock(cuInit=lambda flags: 0)))


class Pins(unittest.TestCase):
    def test_every_wheel_has_an_exact_version_and_a_hash(self) -> None:
        lists = HERE.parent / "scripts/wheels"
        for name in ("libtorch.txt", "gpu.txt", "nvcc.txt"):
            for line in (lists / name).read_text().splitlines():
                self.assertRegex(line, r"^(#.*|[\w-]+===[\d.]+( --hash=sha256:[0-9a-f]{64})+)$")
        self.assertIn(f"\ntorch==={libtorch.VERSION} ", (lists / "libtorch.txt").read_text())


if __name__ == "__main__":
    unittest.main()
