#!/usr/bin/env python3
"""Measures the speed tables of RESULTS.md on this machine, which must be idle, and rewrites them.

With --check it writes nothing, and fails if a ratio of the training, inference or attack tables has dropped by more
than a tenth.
"""

import argparse
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
from typing import Any, NamedTuple

ROOT = pathlib.Path(__file__).resolve().parents[2]
GUARDED = ("exported", "inference", "attack", "step")  # the tables that --check measures
SUFFIX = ".safetensors"  # of a model that scripts/benchnetworks.py exports from timm
OF_PEAK, FASTEST = ", of the peak", ", fastest peer"  # ends of row names in mp bench


class Table(NamedTuple):
    commands: list[str]  # arguments of mp bench
    rows: str = "."  # pattern of the rows that are kept


def cpu() -> tuple[str, bool]:
    """Describes the CPU, and reports whether it has bfloat16 instructions."""
    lines = pathlib.Path("/proc/cpuinfo").read_text().split("\n\n")[0].splitlines()
    info = {key.strip(): value.strip() for key, _, value in (line.partition(":") for line in lines)}
    flags = info["flags"].split()
    features = [
        name
        for flag, name in (("avx2", "AVX2"), ("avx512f", "AVX-512"), ("avx512_bf16", "bfloat16"), ("amx_bf16", "AMX"))
        if flag in flags
    ]
    model = f"{info['model name']} (family {info['cpu family']}; {', '.join(features)})"
    return f"{model}, {len(os.sched_getaffinity(0))} cores", "bfloat16" in features


def tables(bf16: bool) -> dict[str, Table]:
    # Without the instructions PyTorch's bfloat16 is ten times slower than its float32, so the ratio would mean nothing.
    modes = "fp32,channels_last" + (",bf16" if bf16 else "")
    fast_modes = modes.removeprefix("fp32,")
    timm = ",".join(name + SUFFIX for name in ("resnet50", "vit_tiny_patch16_224", "efficientnet_b0", "convnext_atto"))
    attack = f"attack --compile --attack pgd,apgd-t --mode {fast_modes} --seconds 1"
    return {
        "exported": Table([f"step --compile --model {timm} --mode {fast_modes} --seconds 2"], FASTEST),
        "inference": Table([f"predict --model {timm} --mode {fast_modes}"]),
        "attack": Table(
            [
                f"{attack} --model preactresnet18 --image-size 32 --batch-size 32",
                f"{attack} --model resnet50{SUFFIX} --batch-size 16",
            ]
        ),
        "step": Table([f"step --mode {modes} --seconds 2"]),
        "small": Table(
            [
                (
                    "step --model preactresnet18,resnet110,wrn-28-4,dm-wrn-28-4-silu "
                    f"--image-size 32 --mode {fast_modes} --seconds 1"
                ),
                (
                    "attack --training --pytorch --model preactresnet18,wrn-34-1 --strategy pgd "
                    "--image-size 32 --batch-size 16 --seconds 1"
                ),
            ],
            r"(channels_last|bf16|pgd)$",
        ),
        "fast": Table(
            [
                f"step --model {name} --image-size {size} --batch-size 64 --mode {fast_modes} --seconds 1"
                for name, size in (("scenenet", 64), ("smallnet", 32))
            ]
        ),
        "workers": Table(["step --workers 2 --data-path --model simplenet,scenenet --seconds 2"], r"workers$|hidden"),
        "ring": Table(["ring --workers 2 --size 1.4,44"]),
        "conv": Table(["conv --batch-size 32 --repetitions 3"], r"^all|^training step$"),
        "data": Table(["decode", "loader"], r"^decode|^loader (flip|course|best)"),
        "adversarial": Table(
            ["attack --training --model scenenet --workers 1 --batch-size 32 --seconds 1"], "by the clock"
        ),
        "control": Table(
            ["control --live 1000 --rounds 8"], r"a death: next view at all|processor in a step|memory at most"
        ),
    }


class Bench(NamedTuple):
    mp: str
    python: str  # has timm
    folder: pathlib.Path  # for exported networks

    def run(self, command: str) -> list[dict[str, Any]]:
        """Exports the networks that a command names, runs it, and returns its rows."""
        if missing := [
            name for name in re.findall(rf"(\w+){SUFFIX}", command) if not (self.folder / (name + SUFFIX)).exists()
        ]:
            subprocess.run([self.python, ROOT / "scripts/benchnetworks.py", self.folder, *missing], check=True)
        print("mp bench", command, file=sys.stderr)
        done = subprocess.run(
            [self.mp, "bench", *command.split(), "--json", "--quiet"],
            check=True,
            stdout=subprocess.PIPE,
            cwd=self.folder,
        )
        return [row | {"name": row["name"].replace(SUFFIX, "")} for row in json.loads(done.stdout)["rows"]]


def measure(bench: Bench, table: Table) -> str:
    """Runs a table's commands and returns its Markdown."""
    rows = [row for command in table.commands for row in bench.run(command)]
    peaks = {row["name"].removesuffix(OF_PEAK): row for row in rows if row["name"].endswith(OF_PEAK)}
    header = ["measurement", "`mp`", "compared with", "ratio", *(["of the peak"] if peaks else [])]
    lines = [
        *(f"    mp bench {command}" for command in table.commands),
        "",
        f"| {' | '.join(header)} |",
        "|---" * len(header) + "|",
    ]
    for row in rows:
        is_kept = re.search(table.rows, row["name"]) or re.search(table.rows, row["unit"])
        if not is_kept or row["name"].endswith(OF_PEAK):
            continue
        # The ratio is a median of pairs, not the quotient of two medians, so the baseline's own figure is omitted.
        has_baseline = not row["peer"].startswith("goal")
        peer = re.sub(r" \d.*", "", row["peer"].split(";")[0]) if has_baseline else ""
        if failed := re.findall(r"(?:^|; )([^;:]+ failed):", row["peer"]):
            print(f"warning: {row['name']}: {row['peer']}", file=sys.stderr)
            peer = "; ".join([peer, *failed] if row["ratio"] else failed)
        ratio = f"{row['ratio']:.2f}" if has_baseline and row["ratio"] else ""
        name = row["name"].removesuffix(FASTEST)
        cells = [name, f"{figure(row['value'])} {row['unit'].split(',')[0]}", peer, ratio]
        if (peak := peaks.get(name)) and peak["ratio"]:
            cells.append(f"{100 * peak['ratio']:.0f} % of {figure(peak['value'] / peak['ratio'])} GFLOP/s")
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def figure(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def block(name: str) -> re.Pattern[str]:
    return re.compile(rf"(?<=<!-- {name} -->\n).*?(?=\n<!-- end -->)", re.DOTALL)


def recorded(page: str, name: str) -> str:
    found = block(name).search(page)
    if not found:
        sys.exit(f"the page has no block <!-- {name} -->")
    return found[0]


def ratios(markdown: str) -> dict[str, float]:
    return {
        name: float(ratio)
        for name, ratio in re.findall(r"^\| ([^|]+) \|[^|]*\|[^|]*\| ([\d.]+) \|", markdown, re.MULTILINE)
    }


def select_models(table: Table, wanted: set[str]) -> Table:
    """Returns the table with only the wanted models. A command without --model gets them all."""
    commands = []
    for command in table.commands:
        listed = re.search(r" --model (\S+)", command)
        models = (
            [name for name in listed[1].split(",") if name.removesuffix(SUFFIX) in wanted] if listed else sorted(wanted)
        )
        if models:
            commands.append(f"{command.replace(listed[0], '') if listed else command} --model {','.join(models)}")
    return table._replace(commands=commands)


def check(bench: Bench, page: str, pattern: str) -> int:
    machine, bf16 = cpu()
    if recorded(page, "machine") != machine:
        print(
            f"skipped: the figures are for {recorded(page, 'machine')}; "
            "run make benchmarks to record a baseline for this machine"
        )
        return 0
    failures = []
    for table in GUARDED:
        stated = {
            name: ratio
            for name, ratio in ratios(recorded(page, table)).items()
            if re.search(pattern, name) or re.search(pattern, table)
        }
        if not stated:
            continue
        measured = measure(bench, select_models(tables(bf16)[table], {name.split()[0] for name in stated}))
        # Without its fastest peer, a ratio would hide a slowdown.
        got = ratios("\n".join(row for row in measured.splitlines() if " failed" not in row))
        for name, want in stated.items():
            ratio = got.get(name, 0.0)  # a row has none if a peer has failed
            failures.append(ratio < 0.9 * want)
            print(f"{table + ': ' + name:48} {ratio:.2f}, documented {want:.2f}{': FAILED' if failures[-1] else ''}")
    if not failures:
        sys.exit(f"{pattern!r} matches none of the tables {', '.join(GUARDED)}, and none of their rows")
    return 1 if any(failures) else 0


def busy_cores() -> float:
    def busy() -> int:
        ticks = [int(n) for n in pathlib.Path("/proc/stat").read_text().split()[1:9]]
        return sum(ticks) - ticks[3] - ticks[4]  # all but idle and iowait

    before = busy()
    time.sleep(1)
    return (busy() - before) / os.sysconf("SC_CLK_TCK")


def regenerate(bench: Bench, path: pathlib.Path, pattern: str, max_load: float) -> None:
    machine, bf16 = cpu()
    same_machine = recorded(path.read_text(), "machine") == machine
    if pattern != "." and not same_machine:
        sys.exit("the page has another machine's figures: measure all tables")
    page = block("machine").sub(lambda _: machine, path.read_text())
    for name, table in tables(bf16).items():
        if not re.search(pattern, name):
            continue
        if (load := busy_cores()) > max_load:
            sys.exit(f"other processes use {load:.1f} cores: stop them and run this again")
        page = page.replace(f"<!-- {name} -->\n{recorded(page, name)}\n", f"<!-- {name} -->\n{measure(bench, table)}\n")
        if same_machine:  # a later failure then does not lose this table
            path.write_text(page)
    path.write_text(page)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", metavar="PATTERN", help="check the tables or rows that match")
    parser.add_argument("--only", default=".", metavar="PATTERN", help="measure only the tables that match")
    parser.add_argument("--mp", type=os.path.abspath, default=ROOT / "mp")
    parser.add_argument(
        "--python", default=ROOT / "build/pretrained/bin/python", help="interpreter that exports the timm networks"
    )
    parser.add_argument("--page", type=pathlib.Path, default=ROOT / "scripts/bench/RESULTS.md")
    parser.add_argument("--max-load", type=float, default=0.25, help="cores that other processes may use")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="mp-benchmarks-") as folder:
        bench = Bench(args.mp, args.python, pathlib.Path(folder))
        if args.check is not None:
            return check(bench, args.page.read_text(), args.check)
        regenerate(bench, args.page, args.only, args.max_load)
    return 0


if __name__ == "__main__":
    sys.exit(main())
