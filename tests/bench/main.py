"""Measures Waybill beside its peers. docs/reference/benchmarks.md has the method."""

import argparse
import platform
import re
import shutil
import signal
import sys
import time
from pathlib import Path

import answers
import formats
import growth
import keyed_rows
import large_files
import mysql_rows
import pieces
import plugins
import small_files
import tenants
import transports
from figures import Plan, Plot, Row
from rig import new_rig
from servers import ROOT

# With the GiB of disk that each needs at full size.
GROUPS = {
    "files": (small_files.to_openssh, 2),
    "journal": (small_files.journal, 2),
    "queue": (small_files.to_directory, 2),
    "pieces": (pieces.one_run, 2),
    "statement": (pieces.full_month, 2),
    "tenants": (tenants.status, 2),
    "rows": (large_files.rows, 3),
    "formats": (formats.files, 3),
    "mysql": (mysql_rows.rows, 3),
    "keeping": (large_files.keeping, 6),
    "keys": (keyed_rows.speed, 4),
    "record": (keyed_rows.growth, 6),
    "balance": (keyed_rows.balance, 2),
    "upload": (large_files.upload, 3),
    "transports": (transports.others, 3),
    "answers": (answers.reading, 3),
    "calls": (plugins.calls, 2),
    "memory": (large_files.memory, 18),
    "bundles": (plugins.bundles, 2),
    "jobs": (growth.jobs, 14),
}


def processor() -> str:
    """Its name, and whether it lacks the SHA instructions on which several figures depend."""
    facts = Path("/proc/cpuinfo").read_text()
    named = re.search(r"model name\s*: (.*)", facts)
    name = re.sub(r"\((R|TM)\)", "", named[1]) if named else platform.machine()
    return name if re.search(r"\b(sha_ni|sha2)\b", facts) else f"{name} without SHA instructions"


def measure(group: str, plan: Plan, write: bool) -> None:
    began = time.monotonic()
    print(f"\n{group}", flush=True)
    with new_rig() as rig:
        figures = list(GROUPS[group][0](rig, plan))
    parts = [figure for figure in figures if not isinstance(figure, Row)]
    if rows := [str(row) for row in figures if isinstance(row, Row)]:
        parts.insert(0, "\n".join([Row.HEAD, *rows]))
    parts.append(f"Processor: {processor()}.")
    print(*parts, f"({time.monotonic() - began:.0f} s)", sep="\n", flush=True)
    if write:
        text = ""
        for part in parts:
            if isinstance(part, Plot):
                part.save(ROOT / f"docs/pictures/{group}.svg")
            text += f"![{part}](../pictures/{group}.svg)\n\n" if isinstance(part, Plot) else f"{part}\n\n"
        page = ROOT / "docs/reference/benchmarks.md"
        page.write_text(re.sub(rf"(?s)(<!-- {group} -->\n).*?(?=<!-- end -->)", rf"\1\n{text}", page.read_text()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="*", default=list(GROUPS), help=f"some of: {', '.join(GROUPS)}")
    how = parser.add_mutually_exclusive_group()
    how.add_argument("--quick", action="store_true", help="small sizes and three turns")
    how.add_argument("--write", action="store_true", help="put the figures into docs/reference/benchmarks.md")
    asked = parser.parse_args()
    for group in asked.groups:
        if group not in GROUPS:
            parser.error(f"there is no group {group!r}; there are: {', '.join(GROUPS)}")
        if shutil.disk_usage("/var/tmp").free >> 30 < (needed := 2 if asked.quick else GROUPS[group][1]):
            parser.error(f"the group {group} needs {needed} GiB in /var/tmp; free some, or name other groups")
    # So that the servers are stopped and their files removed.
    for stop in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, lambda number, _: sys.exit(128 + number))
    if asked.quick:
        print("These sizes are smaller than those of docs/reference/benchmarks.md.")
    for group in asked.groups:
        measure(group, Plan(asked.quick), asked.write)


if __name__ == "__main__":
    main()
