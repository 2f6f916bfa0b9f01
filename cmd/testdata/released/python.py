"""Prints the public functions, classes and parameters of mp_trainer for surface.txt, without importing it: python.py FOLDER."""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

# Documented modules, by the name under which users import their contents.
MODULES = dict.fromkeys(("api", "export", "launch", "method", "methodexport", "robustness", "stored", "tables"), "mp_trainer") | {"exported": "mp_trainer.exported"}


def exports(tree: ast.Module) -> list[str]:
    """The module's __all__."""
    return [n for s in tree.body if isinstance(s, ast.Assign) and ast.unparse(s.targets[0]) == "__all__" for n in ast.literal_eval(s.value)]


def describe(name: str, arguments: ast.arguments) -> Iterator[str]:
    """What callers rely on: the position and name of each parameter, and how many are required."""
    positional = arguments.posonlyargs + arguments.args
    yield f"{name} requires {len(positional) - len(arguments.defaults) + arguments.kw_defaults.count(None)}"
    yield from (f"{name} parameter {i + 1} {a.arg}" for i, a in enumerate(positional))
    yield from (f"{name} keyword {a.arg}" for a in arguments.args + arguments.kwonlyargs)


def describe_methods(name: str, definition: ast.ClassDef) -> Iterator[str]:
    """The public methods and properties of a class."""
    for node in definition.body:
        if isinstance(node, ast.FunctionDef) and not node.name.startswith("_"):
            yield from describe(f"{name}.{node.name}", node.args)


def surface(folder: Path) -> Iterator[str]:
    package = exports(ast.parse((folder / "__init__.py").read_text()))
    yield from (f"mp_trainer.{name}" for name in package)
    if (folder / "__main__.py").exists():
        yield "-m mp_trainer"
    for module, prefix in MODULES.items():
        tree = ast.parse((folder / f"{module}.py").read_text())
        yield from (f"mp_trainer.{module}.{name}" for name in exports(tree))
        for node in tree.body:
            if not isinstance(node, ast.FunctionDef | ast.ClassDef) or node.name.startswith("_") or (prefix == "mp_trainer" and node.name not in package):
                continue
            yield f"{prefix}.{node.name}"
            if isinstance(node, ast.FunctionDef):
                yield from describe(f"{prefix}.{node.name}", node.args)
            elif node.name in package:
                yield from describe_methods(f"{prefix}.{node.name}", node)


sys.stdout.writelines(f"{line}\n" for line in surface(Path(sys.argv[1])))
