import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

import version


class Version(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = pathlib.Path(folder.name)
        for name in (*version.PINNED, "python/version.py", ".gitattributes"):
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(version.ROOT / name, self.root / name)
        self.git("init")
        self.git("add", ".")
        self.git("commit", "-m", "first")

    def git(self, *arguments: str) -> None:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        subprocess.run(command, cwd=self.root, env={"PATH": os.environ["PATH"]}, check=True, capture_output=True)

    def run_script(self, root: pathlib.Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, root / "python/version.py", *arguments], check=False, capture_output=True, text=True
        )

    def test_highest_tag_gives_the_release(self) -> None:
        for tag, want in (
            ("v2-experiment", "1.0.0"),
            ("v0.9", "0.9"),
            ("v0.10.0-beta.2", "0.10.0b2"),
            ("v0.10.0-rc1", "0.10.0rc1"),
            ("v0.10.0", "0.10.0"),
        ):
            with self.subTest(tag):
                self.git("tag", tag)
                self.assertEqual(version.version(self.root).split("+")[0], want)

    def test_later_commit_keeps_the_release_until_it_is_tagged(self) -> None:
        self.git("tag", "-a", "-m", "release", "v2.0.0")
        self.git("commit", "--allow-empty", "-m", "second")
        self.assertEqual(version.find_release(self.root), "2.0.0")
        self.git("tag", "v1.5.0")
        self.assertEqual(version.find_release(self.root), "1.5.0")

    def test_archive_has_the_version_of_its_clone(self) -> None:
        self.git("tag", "v2.1.0")
        want = version.version(self.root)
        self.git("archive", "-o", "source.zip", "HEAD")
        shutil.unpack_archive(self.root / "source.zip", self.root / "unpacked")
        self.git("tag", "v3.0.0")  # of the repository around it
        self.assertEqual(self.run_script(self.root / "unpacked").stdout.strip(), want)

    def test_embedded_files_change_the_version(self) -> None:
        (self.root / "job/recipes").mkdir(parents=True)
        (self.root / "job/job.go").write_text("//go:embed recipes *.md\n")
        for name, counts in (("recipes/fast.yaml", True), ("recipes/.swap", False), ("help.md", False)):
            with self.subTest(name):
                before = version.version(self.root)
                (self.root / "job" / name).write_text("text")
                self.assertEqual(version.version(self.root) != before, counts)

    def test_sdist_keeps_its_release(self) -> None:
        (self.root / "PKG-INFO").write_text("Metadata-Version: 2.4\nVersion: 2.1.0+s0\n")
        self.assertEqual(version.find_release(self.root), "2.1.0")

    def test_package_of_a_tag_omits_the_digest_that_the_program_keeps(self) -> None:
        self.git("tag", "v2.1.0-rc.1")
        (self.root / "notes.txt").write_text("")
        self.assertEqual(version.package_version(self.root), "2.1.0rc1")
        self.assertRegex(self.run_script(self.root).stdout, r"^2\.1\.0rc1\+s[0-9a-f]{12}$")

    def test_package_of_other_source_keeps_the_digest(self) -> None:
        self.git("tag", "v2.1.0")
        for name in ("go.mod", "untracked.go"):
            with self.subTest(name):
                (self.root / name).write_text("")
                self.assertEqual(version.package_version(self.root), version.version(self.root))
                self.git("checkout", ".")
                self.git("clean", "--force")
        with self.subTest("a later commit"):
            self.git("commit", "--allow-empty", "-m", "second")
            self.assertEqual(version.package_version(self.root), version.version(self.root))

    def test_package_of_an_sdist_has_a_digest_if_the_sdist_has(self) -> None:
        for recorded in ("2.1.0", "2.1.0+s0"):
            with self.subTest(recorded):
                (self.root / "PKG-INFO").write_text(f"Metadata-Version: 2.4\nVersion: {recorded}\n")
                self.assertEqual("+" in version.package_version(self.root), "+" in recorded)

    def test_release_needs_a_tag_that_is_a_version(self) -> None:
        for tag, want in (("v2.1.0", 0), ("v2-experiment", 1)):
            with self.subTest(tag):
                self.git("tag", tag)
                self.assertEqual(self.run_script(self.root, tag).returncode, want)

    def test_digest_covers_cuda_headers(self) -> None:
        before = version.version(self.root)
        (self.root / "kernel.cuh").write_text("")
        self.assertNotEqual(version.version(self.root), before)
