import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

PACKAGE = pathlib.Path(__file__).resolve().parent / "mp_trainer"


class Export(unittest.TestCase):
    def test_is_the_function_however_it_is_imported(self) -> None:
        with tempfile.TemporaryDirectory() as site:
            shutil.copytree(PACKAGE, pathlib.Path(site, "mp_trainer"))
            pathlib.Path(site, "mp_trainer/export.py").write_text(
                "class ExportError(Exception): pass\ndef export(): return 'exported'\n"
            )
            for script in (
                "from mp_trainer import export; print(export())",
                "import mp_trainer; print(mp_trainer.export())",
                "from mp_trainer.export import ExportError; from mp_trainer import export; print(export())",
                "import mp_trainer.export; print(mp_trainer.export())",
                "import mp_trainer, sys; print('exported' if 'mp_trainer.export' not in sys.modules else 'too early')",
            ):
                said = subprocess.run(
                    [sys.executable, "-c", script], cwd=site, capture_output=True, text=True, check=False
                )
                self.assertEqual(said.stdout, "exported\n", script + said.stderr)


if __name__ == "__main__":
    unittest.main()
