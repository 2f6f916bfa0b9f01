"""Downloads pinned wheels with pip, for the launcher and for make.

pip gets the user's settings for reaching an index, and no others: constraints, require-virtualenv, user, target,
no-binary and the like describe the user's own environment, into which nothing is installed.
"""

from __future__ import annotations

import configparser
import os
import re
import subprocess
import sys

# fmt: off
KEPT_OPTIONS = {
    "index-url", "extra-index-url", "no-index", "find-links",
    "proxy", "cert", "client-cert", "trusted-host", "keyring-provider", "no-input",
    "timeout", "retries", "resume-retries", "cache-dir", "no-cache-dir", "quiet", "progress-bar",
}
# fmt: on
ALIASES = {"default-timeout": "timeout", "pypi-url": "index-url"}
CERTIFICATE_FEATURES = {"use-feature": "truststore", "use-deprecated": "legacy-certs"}


class DownloadError(Exception):
    """pip failed. The message is one line, with the cause and what to do."""


def config_files() -> list[str]:
    """pip's configuration files, lowest precedence first.

    `pip config list` will not do: `user` and `quiet` in these files change its output.
    """
    named = os.environ.get("PIP_CONFIG_FILE")
    if named == os.devnull:
        return []
    folders = [
        os.path.join(folder, "pip") for folder in (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")
    ] + ["/etc"]
    if not (named and os.path.exists(named)):
        folders += [
            os.path.expanduser("~/.pip"),
            os.path.join(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "pip"),
        ]
    return [os.path.join(folder, "pip.conf") for folder in (*folders, sys.prefix)] + ([named] if named else [])


def user_options() -> dict[str, str]:
    """The options that `pip download` would use. [install] fills gaps, since many users configure their index only
    there.
    """

    def normalized(name: str) -> str:
        name = name.lower().replace("_", "-").lstrip("-")
        return ALIASES.get(name, name)

    sections: dict[str, dict[str, str]] = {"install": {}, "global": {}, "download": {}}
    for path in config_files():
        config = configparser.RawConfigParser()
        try:
            config.read(path)
        except (configparser.Error, UnicodeDecodeError) as e:
            raise DownloadError(f"{path} is not a valid pip configuration file: correct it") from e
        for section in sections.keys() & config.sections():
            sections[section].update((normalized(name), value) for name, value in config.items(section))
    variables = {normalized(name[4:]): value for name, value in os.environ.items() if name.startswith("PIP_")}
    return {name: value for options in (*sections.values(), variables) for name, value in options.items() if value}


def pip_environment() -> dict[str, str]:
    """This process's environment with only the kept options.

    They travel as variables because URLs may contain passwords.
    """
    options = user_options()
    kept = {name: value for name, value in options.items() if name in KEPT_OPTIONS}
    kept.update(
        (name, feature) for name, feature in CERTIFICATE_FEATURES.items() if feature in options.get(name, "").split()
    )
    kept.update({"config-file": os.devnull, "disable-pip-version-check": "1", "root-user-action": "ignore"})
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    environment.update(("PIP_" + name.upper().replace("-", "_"), value) for name, value in kept.items())
    return environment


def platform_options() -> list[str]:
    """Selects wheels for x86-64 Linux, and for the newest Python that torch has one for. libtorch needs no Python."""
    # pip matches only the tags that are named: it does not infer those of an older glibc.
    tags = [f"manylinux_2_{minor}" for minor in range(28, 4, -1)] + ["manylinux2014", "manylinux2010", "manylinux1"]
    return [
        "--only-binary=:all:",
        "--implementation=cp",
        "--python-version=3.14",
        *(f"--platform={tag}_x86_64" for tag in tags),
    ]


def download(lists: list[str], folder: str, quiet: bool = False) -> None:
    """Downloads the wheels of these requirements files into folder and verifies their hashes."""
    os.makedirs(folder, exist_ok=True)
    command = [
        sys.executable,
        "-m",
        "pip",
        "download",
        "--no-deps",
        "--require-hashes",
        "--dest",
        folder,
        *platform_options(),
    ]
    command += [f"--requirement={name}" for name in lists] + (["--quiet"] if quiet else [])
    # /tmp may be too small for pip's temporary files. Standard output is reserved for mp.
    done = subprocess.run(
        command,
        check=False,
        env={**pip_environment(), "TMPDIR": folder},
        stdout=2,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
    )
    if done.returncode:
        raise DownloadError(diagnose(done.stderr) or f"pip exited with status {done.returncode}")


def diagnose(stderr: str) -> str:
    if "No module named pip" in stderr:
        return "this Python has no pip: install it"
    if "DO NOT MATCH THE HASHES" in stderr:
        return "the SHA-256 of a downloaded file differs from that of PyPI's: check pip's index (`pip config list`)"
    if "No space left" in stderr:
        return "the disk is full: free some space"
    if missing := re.search(r"satisfies the requirement (\S+?)===(\S+) \(from versions: (?!none)", stderr):
        return (
            f"pip's index has other versions of {missing[1]}, but not PyPI's {missing[2]}: "
            "add PyPI or a mirror of it with PIP_EXTRA_INDEX_URL"
        )
    if "CERTIFICATE_VERIFY_FAILED" in stderr:
        return "pip does not trust the certificate of its index: set PIP_CERT to your CA bundle"
    if "(from versions: none)" in stderr or "onnection" in stderr:
        return "pip cannot reach an index that has it: check the network and `pip config list`"
    errors = [line for line in stderr.splitlines() if line.strip() and not line.startswith("WARNING")]
    return f"pip failed: {errors[-1].replace('ERROR: ', '')}" if errors else ""
