"""Lives through one installation for each seed. host/docs/testing.md has the method."""

import argparse
import os
import shutil
import sys
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, chdir, redirect_stdout
from pathlib import Path

from business.life import OrdinaryYear
from destination import Broken
from installation import Installation
from interruptions.life import InterruptedLife
from life import Life
from minds.life import ChangingMinds
from mutants import MUTANTS
from rig import WAYBILL
from servers import ROOT, free_port, postgres, run
from shared_account import SharedAccount

LOGS = ROOT / "target/simulation"
# The seeds that end in one of these digits live through interrupted deliveries.
INTERRUPTED = (2, 5, 7)
# Those that end in this digit live through a year of ordinary business.
ORDINARY = 4
# In those that end in this digit, the partners change their minds.
CHANGING = 9
# In those that end in these two digits, two kinds of document share an account.
SHARING = (6, 26, 46, 66, 86)
# With tables this small, planning takes most of the time.
QUICK = ("plan_cache_mode = force_generic_plan", "jit = off", "fsync = off")


def psql(url: str, *arguments: object) -> None:
    run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", url, *arguments)


def create_template(server: str) -> None:
    url = f"{server}/migrated"
    for statement in (
        *(f"ALTER SYSTEM SET {one}" for one in QUICK),
        "SELECT pg_reload_conf()",
        "CREATE DATABASE migrated",
    ):
        psql(server, "-c", statement)
    psql(url, "-f", ROOT / "tests/kit/clock.sql")
    run(WAYBILL, "migrate", "--admin-url", url)


def life_of(
    seed: int, waybill: Installation, stack: ExitStack
) -> Life | InterruptedLife | OrdinaryYear | ChangingMinds | SharedAccount:
    if seed % 100 in SHARING:
        return SharedAccount(waybill, stack, seed)
    if seed % 10 == CHANGING:
        return ChangingMinds(waybill, seed)
    if seed % 10 == ORDINARY:
        return OrdinaryYear(waybill, stack, seed)
    return InterruptedLife(waybill, stack, seed) if seed % 10 in INTERRUPTED else Life(waybill, seed)


def live(server: str, last_start: float, seed: int, fault: str | None) -> bool | None:
    """Returns whether the seed is clean, or has found the fault that was put in. Returns None if it is too late to begin."""
    if time.monotonic() > last_start:
        return None
    mutant = MUTANTS[fault] if fault else None
    name, failure = f"seed_{seed}_{mutant.function}" if mutant else f"seed_{seed}", ""
    psql(server, "-c", f"CREATE DATABASE {name} TEMPLATE migrated")
    Path(name).mkdir()
    with chdir(name), (LOGS / f"{name}.log").open("w", buffering=1) as log, redirect_stdout(log), ExitStack() as stack:
        waybill = Installation(stack, f"{server}/{name}", seed)
        life = life_of(seed, waybill, stack)
        try:
            if mutant:
                mutant.apply(life.waybill)
            life.live()
        except Exception as error:  # noqa: BLE001 - One seed's failure must not end the others.
            failure = str(error) if isinstance(error, Broken) else repr(error)
            traceback.print_exc(file=log)
            shutil.copy("host.log", LOGS / f"{name}.host.log")
            run("pg_dump", "--file", LOGS / f"{name}.sql", life.waybill.url)
    where = f", where {fault}" if fault else ""
    print(f"Seed {seed}{where}, after {life.today} days and {life.files()} files: {failure or 'clean'}", flush=True)
    return failure.startswith(mutant.promise) if mutant else not failure


def seeds(text: str) -> list[int]:
    ranges = [[int(end) for end in part.split("-")] for part in text.split(",")]
    return [seed for ends in ranges for seed in range(ends[0], ends[-1] + 1)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=seeds, default="1-8", help="such as 1-8 or 3,71")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="begin no seed after this time")
    parser.add_argument("--at-once", type=int, default=4, help="how many seeds run at the same time")
    parser.add_argument("--mutants", action="store_true", help="put in each fault of mutants.py, and expect to find it")
    options = parser.parse_args()
    lives: list[tuple[int, str | None]] = [(seed, None) for seed in options.seeds]
    if options.mutants:
        lives = [(mutant.seed, fault) for fault, mutant in MUTANTS.items()]
    # What the caller has set for a real installation must not steer this one.
    for name in [name for name in os.environ if name.startswith(("WAYBILL_", "PG", "OTEL_"))]:
        del os.environ[name]
    os.environ["WAYBILL_PLUGIN_CACHE"] = str(ROOT / "target/cache/waybill/compiled")
    LOGS.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="waybill-simulation-") as work, chdir(work):
        Path(work).chmod(0o755)
        port = free_port()
        server = f"postgresql://postgres@127.0.0.1:{port}"
        with postgres(port), ProcessPoolExecutor(options.at_once) as processes:
            create_template(server)
            last_start = time.monotonic() + 60 * options.minutes
            begun = [processes.submit(live, server, last_start, *life) for life in lives]
            results = [one.result() for one in begun]
    print(
        f"{results.count(True)} seeds have passed, and {results.count(False)} have failed. Their steps are in {LOGS}."
    )
    sys.exit(False in results)


if __name__ == "__main__":
    main()
