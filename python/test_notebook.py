"""Runs examples/attack.ipynb and further cells in a Jupyter kernel. Needs mp on PATH."""

import os
import pathlib
import re
import tempfile
import unittest

import nbclient
import nbformat

HERE = pathlib.Path(__file__).resolve().parent

CELLS = {
    "completion": """
from IPython.core.completer import provisionalcompleter
with provisionalcompleter():
    for text in "mp_trainer.", "mp_trainer.train(epo", "mp_trainer.perturb(ep":
        print(*(c.text for c in get_ipython().Completer.completions(text, len(text))))
""",
    "bad module": """
class Branching(nn.Module):
    def forward(self, images):
        if images.mean() > 0: images = images * 2
        return images.flatten(1)[:, :10]
mp_trainer.perturb(Branching(), x, y)
""",
    "bad option": "mp_trainer.benchmark(model, (x, y), steps=-1)",
}


def printed(cell, stream):
    return "".join(output.text for output in cell.outputs if output.get("name") == stream)


class Notebook(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        os.chdir(folder.name)
        os.environ["PYTHONPATH"] = f"{HERE}:{os.environ.get('PYTHONPATH', '')}"
        os.environ |= {"MP_HTTP": "none", "MP_THREADS": "1", "MP_FAIL_AFTER": "60s", "IPYTHONDIR": folder.name}

        notebook = nbformat.read(HERE.parent / "examples" / "attack.ipynb", 4)
        cls.example = [cell for cell in notebook.cells if cell.cell_type == "code"]
        cls.added = {name: nbformat.v4.new_code_cell(source) for name, source in CELLS.items()}
        for name in "bad module", "bad option":
            cls.added[name].metadata.tags = ["raises-exception"]
        notebook.cells += cls.added.values()
        nbclient.NotebookClient(notebook, timeout=600).execute()

    def test_training_shows_one_bar_and_python_hints(self):
        text = printed(self.example[1], "stdout")
        self.assertRegex(text, r"\rtrain 100% \[=+\] epoch 4/4, top-1")
        self.assertNotRegex(text, r"\d/4 +validate")
        self.assertIn('Next: mp_trainer.evaluate("runs/', text)
        self.assertNotRegex(text, r"(?m)^ +mp ")

    def test_only_the_masked_gradients_warn(self):
        warned = [printed(cell, "stderr") for cell in self.example]
        self.assertIn("UserWarning: pgd: zero gradients", warned[-1])
        self.assertEqual("".join(warned[:-1]), "")

    def test_completion_offers_names_and_keywords(self):
        offered = printed(self.added["completion"], "stdout").split()
        self.assertLessEqual({"perturb", "export", "Shard", "history", "epochs=", "eps="}, set(offered))

    def test_errors_are_short_and_quote_the_cell(self):
        for name, want in ("bad module", "if images.mean() > 0"), ("bad option", "must be at least 1"):
            with self.subTest(name):
                error = self.added[name].outputs[-1]
                self.assertIn(want, error.evalue)
                self.assertLess(len(re.findall("\n", "\n".join(error.traceback))), 25)


if __name__ == "__main__":
    unittest.main()
