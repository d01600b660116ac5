"""Measures the processor seconds from an edit of a new builder to its test's result."""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

# Each language's module, and a line that changes its component.
EDITS = {"JavaScript": ("builder.js", "globalThis.edit = {};\n"), "Python": ("builder.py", "EDIT = {}\n")}


def seconds(*command: str | Path) -> float:
    before = os.times()
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stdout + done.stderr)
    after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system


def measure(program: str, language: str, edits: int, folder: Path) -> str:
    bundle, (module, line) = folder / "acme", EDITS[language]
    seconds(program, "plugin", "new", bundle, "--language", language.lower())
    builds, tests = [], []
    for edit in range(edits + 1):
        with (bundle / "builder" / module).open("a") as source:
            source.write(line.format(edit))
        builds.append(seconds(program, "plugin", "build", bundle))
        tests.append(seconds(program, "plugin", "test", bundle, "--fault", "plain", "--cache", folder / "compiled"))
    # The first turn installs the tools and fills the caches.
    return f"| {language} | {statistics.median(builds[1:]):.0f} s | {statistics.median(tests[1:]):.0f} s |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of waybill")
    parser.add_argument("--edits", type=int, default=3)
    asked = parser.parse_args()
    print("| language | build | test |\n| --- | --- | --- |")
    for language in EDITS:
        with tempfile.TemporaryDirectory() as folder:
            print(measure(asked.program, language, asked.edits, Path(folder)), flush=True)


if __name__ == "__main__":
    main()
