"""Runs two builds of mp through the same commands and prints where they differ. scripts/equivalent.sh calls it."""

import contextlib
import difflib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

SMALL = "--cpu --image-size 32 --batch-size 8 --shards 2 --threads 1 --pictures=false"
LOCAL = "--http none --fail-after 60s"
TIMEOUT = 600  # seconds for one command or wait

# Keys whose values depend on the clock, the machine's load, the build or chance. Their presence is still compared.
VOLATILE = re.compile(
    r"seconds|per_second|^(time|submitted|started|ended|changed|version|uid|job_uid|goodput|"
    r"data_wait|memory_bytes|bytes|origin|view|previous)$"
)
RUN_TIME = re.compile(r"\d{8}-\d{6}")
# Events that every execution of a job has, with the same values.
DETERMINISTIC = ("start", "step", "epoch", "validation", "state")

BAD_COMMANDS = (
    "train",
    "train missing",
    "train data --epochs -1",
    "train data --model unknown",
    "train data --resume missing",
    "train data --optimizer adamw --nesterov",
    "submit --max-workers -1",
    "evaluate data --checkpoint missing",
    "attack data --checkpoint missing",
    "verify data",
    "data verify missing",
)


class SetupError(Exception):
    """A command failed that the comparison depends on."""


def mask(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: "*" if VOLATILE.search(key) else mask(item) for key, item in value.items()}
    if isinstance(value, list):
        return [mask(item) for item in value]
    return value


class Build:
    """One executable with a working directory, and what has been observed of it."""

    def __init__(self, executable: str, directory: Path) -> None:
        self.executable = executable
        self.directory = directory
        self.observed: dict[str, str] = {}
        directory.mkdir()
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("MP_")}
        self.environment = inherited | {"XDG_CACHE_HOME": str(directory / "cache"), "OMP_WAIT_POLICY": "passive"}

    def run(self, command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        arguments = [self.executable, *command.split()]
        done = subprocess.run(
            arguments,
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        if check and done.returncode != 0:
            raise SetupError(f"{self.executable} {command} exited with {done.returncode}: {done.stderr}")
        return done

    def record(self, name: str, value: Any) -> None:
        text = value if isinstance(value, str) else json.dumps(mask(value), indent=1, sort_keys=True)
        self.observed[name] = RUN_TIME.sub("TIME", text.replace(str(self.directory), "."))

    def record_json(self, name: str, command: str) -> Any:
        results = [json.loads(line) for line in self.run(command + " --json -q").stdout.splitlines()]
        self.record(name, results)
        return results[-1]

    def record_run(self, name: str, run: str) -> None:
        directory = self.directory / run
        self.record(f"{name}: job.yaml", (directory / "job.yaml").read_text())
        events = [
            json.loads(line)
            for log in ("events.jsonl", "metrics.jsonl")
            for line in (directory / log).read_text().splitlines()
        ]
        for kind in DETERMINISTIC:
            self.record(f"{name}: {kind} events", [event for event in events if event["kind"] == kind])
        self.record_json(f"{name}: checkpoint", f"checkpoint show {run}")

    def train(self, name: str, options: str) -> str:
        run: str = self.record_json(name, f"train {options} {LOCAL}")["directory"]
        self.record_run(name, run)
        return run

    @contextlib.contextmanager
    def serve(self, command: str, log: str) -> Iterator[Path]:
        path = self.directory / log
        with path.open("w") as output:
            process = subprocess.Popen(
                [self.executable, *command.split()],
                cwd=self.directory,
                env=self.environment,
                stdout=output,
                stderr=output,
            )
        try:
            yield path
        finally:
            process.terminate()
            process.wait(TIMEOUT)

    @contextlib.contextmanager
    def cluster(self, directory: str) -> Iterator[str]:
        """Starts a coordinator, and yields the flag that reaches it."""
        command = (
            f"coordinator --listen 127.0.0.1:0 {LOCAL} --expect-workers 1 "
            f"--data-dir {directory}/data --runs {directory}/runs --json"
        )
        with self.serve(command, "coordinator.log") as log:
            for _ in poll(f"the coordinator of {self.executable} to listen"):
                if address := re.search(r'"address":"([^"]+)"', log.read_text()):
                    yield f"--coordinator {address[1]}"
                    return

    def finish_job(self, name: str, job: str, cluster: str) -> None:
        with self.serve(
            f"worker --cpu --threads 1 --restart=false --listen 127.0.0.1:0 --name w {cluster}", "worker.log"
        ):
            for _ in poll(f"job {job} of {self.executable} to end"):
                detail = json.loads(self.run(f"jobs show {job} --json {cluster}").stdout)
                if "ended" in detail["job"]:
                    break
        # they leave meanwhile
        shown = {key: value for key, value in detail["job"].items() if key not in ("workers", "worker_names")}
        self.record(name, {"job": shown, "ledger": detail["ledger"], "checkpoints": detail["checkpoints"]})


def poll(what: str) -> Iterator[None]:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        yield
        time.sleep(0.2)
    raise SetupError(f"timed out waiting for {what}")


def complete(build: Build, *words: str) -> list[str]:
    done = subprocess.run(
        [build.executable, "__complete", *words, ""], env=build.environment, capture_output=True, text=True, check=True
    )
    return [line.split("\t")[0] for line in done.stdout.splitlines() if "\t" in line]


def observe_help(build: Build) -> None:
    commands = [[name] for name in complete(build) if name != "help"]
    for command in commands:  # the list grows by the subcommands
        commands.extend([*command, name] for name in complete(build, "help", *command))
    for command in [[], *commands]:
        name = " ".join(["help", *command])
        build.record(f"mp {name}", build.run(name).stdout)


def observe_datasets(build: Build) -> None:
    build.run("data synth data --classes 3 --train-images 24 --val-images 12")
    images = sorted((build.directory / "data").rglob("*.jpg"))[:24]
    for layout in ("folders/a", "folders/b", "table"):
        (build.directory / layout).mkdir(parents=True)
    for i, image in enumerate(images):
        shutil.copy(image, build.directory / "folders" / "ab"[i % 2] / f"{i}.jpg")
        shutil.copy(image, build.directory / "table" / f"{i}.jpg")
    (build.directory / "table/labels.csv").write_text(
        "file,label\n" + "".join(f"{i}.jpg,{'ab'[i % 2]}\n" for i in range(len(images)))
    )
    for dataset in ("data", "folders", "table"):
        build.record_json(f"describe {dataset}", f"data describe {dataset}")


def observe_defaults(build: Build) -> None:
    for command in BAD_COMMANDS:
        build.record(f"exit code of mp {command}", str(build.run(command, check=False).returncode))
    recipes = [recipe["name"] for recipe in build.record_json("recipes", "recipes")["recipes"]]
    for options in ["", "--model simplevit", "--adversarial trades", *(f"--recipe {name}" for name in recipes)]:
        done = build.run(f"train data {options} --cpu --dry-run --json -q", check=False)
        build.record(f"dry run {options}", json.loads(done.stdout) if done.returncode == 0 else str(done.returncode))


def observe_training(build: Build) -> None:
    natural = build.train("natural", f"data {SMALL} --epochs 2 --workers 1 --name natural")
    build.train("two workers", f"data {SMALL} --model simplenet --epochs 2 --workers 2 --name two")
    build.train(
        "adversarial",
        f"data {SMALL} --model simplenet --epochs 2 --workers 1 --adversarial pgd --adv-steps 2 --name adversarial",
    )
    first = build.train("first epoch", f"data {SMALL} --model simplenet --epochs 1 --workers 1 --name resumed")
    shutil.copytree(build.directory / first, build.directory / "handed-over/run")
    build.train("resumed", f"--resume {first} --epochs 2 --workers 1")
    build.record_json("evaluate", f"evaluate data --checkpoint {natural} --device cpu --threads 1")
    build.record_json("predict", f"predict folders/a/0.jpg --checkpoint {natural} --device cpu --threads 1")
    build.record_json(
        "attack", f"attack data --checkpoint {natural} --device cpu --threads 1 --attack fgsm,pgd --eps 2/255"
    )
    build.record_json("verify", f"verify {natural} --workers 1")


def observe_cluster(build: Build) -> None:
    with build.cluster("handed-over") as cluster:
        build.run(f"submit data {SMALL} --model simplenet --epochs 1 {cluster}")
        build.finish_job("cluster job", "1", cluster)
        build.run(f"submit data {SMALL} --model simplenet --epochs 1 --seed 2 {cluster}")


def observe_own(build: Build) -> None:
    for observe in (observe_help, observe_datasets, observe_defaults, observe_training, observe_cluster):
        observe(build)


def observe_other(build: Build, other: Build) -> None:
    """Continues what the other build has left."""
    shutil.copytree(other.directory / "handed-over", build.directory / "taken-over")
    build.record_json("run of the other build", f"train --resume taken-over/run --epochs 2 --workers 1 {LOCAL}")
    with build.cluster("taken-over") as cluster:
        build.finish_job("queued job of the other build", "2", cluster)


def print_differences(a: Build, b: Build) -> int:
    names = [name for name in a.observed | b.observed if a.observed.get(name) != b.observed.get(name)]
    for name in names:
        before, after = (build.observed.get(name, "").splitlines() for build in (a, b))
        print("\n".join(difflib.unified_diff(before, after, f"A: {name}", f"B: {name}", n=2, lineterm="")))
    print(f"{len(names)} of {len(a.observed | b.observed)} observations differ")
    return len(names)


def main() -> int:
    with tempfile.TemporaryDirectory() as work, ThreadPoolExecutor(2) as pool:
        a, b = (
            Build(executable, Path(work, name).resolve()) for name, executable in zip("ab", sys.argv[1:], strict=True)
        )
        failed = False
        try:
            list(pool.map(observe_own, (a, b)))
            list(pool.map(observe_other, (a, b), (b, a)))
        except SetupError as error:
            pool.shutdown()
            print(error, file=sys.stderr)
            failed = True
        return int(print_differences(a, b) > 0 or failed)


if __name__ == "__main__":
    sys.exit(main())
