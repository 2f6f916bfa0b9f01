"""Downloads from indexes on the loopback interface under pip settings that users have."""

import contextlib
import functools
import http.server
import os
import pathlib
import shutil
import subprocess
import tempfile
import threading
import unittest
import urllib.parse
from typing import Any
from unittest import mock

from mp_trainer import libtorch, wheels
from test_libtorch import HERE, write_wheel


class Index(http.server.SimpleHTTPRequestHandler):
    """Serves folders as indexes, and answers the same way when it is used as a proxy."""

    def translate_path(self, path: str) -> str:
        return super().translate_path(urllib.parse.urlsplit(path).path)

    def log_message(self, *arguments: Any) -> None:
        pass


class Settings(unittest.TestCase):
    def setUp(self) -> None:
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.dir = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        digest = write_wheel(self.dir / "pypi/torch", "2.11.0")
        write_wheel(self.dir / "cpu/torch", "2.11.0+cpu")
        server = stack.enter_context(
            http.server.HTTPServer(("127.0.0.1", 0), functools.partial(Index, directory=str(self.dir)))
        )
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        stack.callback(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"

        # A checkout whose list names the small wheel.
        (self.dir / "scripts/wheels").mkdir(parents=True)
        shutil.copy(HERE.parent / "scripts/libtorch.sh", self.dir / "scripts")
        (self.dir / "python").symlink_to(HERE)
        self.list = self.dir / "scripts/wheels/libtorch.txt"
        self.list.write_text(f"torch===2.11.0 --hash=sha256:{digest}\n")

        self.config = self.dir / "pip.conf"
        self.config.touch()
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("PIP_") and not name.lower().endswith("_proxy")
        }
        environment.update(
            PIP_CONFIG_FILE=str(self.config), PIP_RETRIES="0", PIP_QUIET="1", XDG_CACHE_HOME=f"{self.dir}/cache"
        )
        stack.enter_context(mock.patch.dict(os.environ, environment, clear=True))
        stack.enter_context(
            mock.patch.multiple(libtorch, CPU=([str(self.list)], 1e6), has_gpu=lambda: False, installed=lambda: None)
        )

        (self.dir / "constraints.txt").write_text("torch==2.8.0a0+nv25.6\n")
        self.options = {
            "index-url": f"{self.url}/pypi",
            "extra-index-url": f"{self.url}/cpu",
            "constraint": f"{self.dir}/constraints.txt",
            "requirement": f"{self.dir}/constraints.txt",
            "require-virtualenv": "true",
            "user": "true",
            "target": f"{self.dir}/target",
            "prefix": f"{self.dir}/prefix",
            "no-binary": ":all:",
            "platform": "win_amd64",
            "python": f"{self.dir}/no-python",
        }

    def script(self, folder: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.dir / "scripts/libtorch.sh", folder, "libtorch"],
            cwd=self.dir,
            check=False,
            capture_output=True,
            text=True,
        )

    def both_download_pypis_wheel(self) -> None:
        self.assertEqual(pathlib.Path(libtorch.folder(), "libtorch_cpu.so").read_text(), "2.11.0")
        done = self.script("site")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual((self.dir / "site/torch/lib/libtorch_cpu.so").read_text(), "2.11.0")

    def test_in_the_environment(self) -> None:
        os.environ.update(("PIP_" + name.upper().replace("-", "_"), value) for name, value in self.options.items())
        self.both_download_pypis_wheel()

    def test_in_a_file_with_a_proxy(self) -> None:
        self.options.update({"proxy": self.url, "index-url": "http://localhost:0/pypi"})  # only the proxy can answer
        self.config.write_text("[global]\n" + "".join(f"{name} = {value}\n" for name, value in self.options.items()))
        self.both_download_pypis_wheel()

    def test_an_index_with_only_another_build_is_refused(self) -> None:
        os.environ["PIP_INDEX_URL"] = f"{self.url}/cpu"
        done = self.script("site")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, "not PyPI's 2.11.0.*PIP_EXTRA_INDEX_URL.*make LIBTORCH=")
        self.assertEqual(os.listdir(self.dir / "site"), [])

    def test_check_reports_a_missing_version(self) -> None:
        os.environ["PIP_INDEX_URL"] = f"{self.url}/pypi"
        self.list.write_text("# two\ntorch===2.11.0 --hash=sha256:0\ntorch===2.1.0\n")
        done = self.script("check")
        self.assertEqual((done.returncode, done.stdout), (1, "found    torch==2.11.0\nmissing  torch==2.1.0\n"))

    def test_precedence_is_pips(self) -> None:
        del os.environ["PIP_CONFIG_FILE"]
        os.environ.update(
            XDG_CONFIG_DIRS=f"{self.dir}/system",
            XDG_CONFIG_HOME=f"{self.dir}/user",
            PIP_DEFAULT_TIMEOUT="3",
            PIP_CLIENT_CERT="",
        )
        files = {
            "system": "[global]\nindex-url = system\nclient_cert = system.pem\n"
            "timeout = 1\n[download]\ncert = download.pem\n",
            "user": "[global]\nindex-url = user\ncert = global.pem\nuse-feature = fast-deps truststore\n"
            "[install]\ntrusted-host = a\n  b\n",
        }
        for name, text in files.items():
            (self.dir / name / "pip").mkdir(parents=True)
            (self.dir / name / "pip/pip.conf").write_text(text)
        with mock.patch.object(
            wheels, "config_files", return_value=[f for f in wheels.config_files() if f.startswith(str(self.dir))]
        ):
            got = wheels.pip_environment()
        want = {
            "INDEX_URL": "user",
            "CERT": "download.pem",
            "CLIENT_CERT": "system.pem",
            "TIMEOUT": "3",
            "TRUSTED_HOST": "a\nb",
            "USE_FEATURE": "truststore",
        }
        self.assertEqual({name: got.get("PIP_" + name) for name in want}, want)


if __name__ == "__main__":
    unittest.main()
