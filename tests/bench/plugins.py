"""What plugins cost: their calls, and many bundles on one host."""

import re
import shutil
import time
import uuid
from pathlib import Path

from figures import Figures, Panel, Plan, Plot, Row, median
from rig import PROBE, WAYBILL, Rig, emptied_inbox
from servers import ROOT, run, started


def calls(rig: Rig, plan: Plan) -> Figures:
    # The other languages take minutes to compile.
    languages = plan.size(["Rust", "JavaScript", "Python"], ["Rust"])
    for language in languages:
        name = language.lower()
        rig.add(name, "SELECT 1 AS one")
        if language != "Rust":
            shutil.copy(ROOT / f"target/plugins/{name}-destination.wasm", f"partners/{name}/destination.wasm")
            manifest = Path(f"partners/{name}/partner.toml")
            own_plugin = manifest.read_text().replace('builtin = "sftp"', 'file = "destination.wasm"')
            manifest.write_text(own_plugin.replace("[names]", '[names]\nfinal = "*.csv"'))

    def turn() -> dict[str, float]:
        got = {}
        for language in languages:
            said = run(PROBE, "calls", f"partners/{language.lower()}", ROOT / "target/cache/waybill/compiled")
            got[f"{language} median"], got[language] = map(float, said.split())
            emptied_inbox(1)
        return got

    got = plan.turns(turn)
    rows = [f"| {name} | {median(got[f'{name} median'])} ms | {median(got[name])} ms |" for name in languages]
    yield "\n".join(["| language | median | 99th percentile |", "| --- | --- | --- |", *rows])


def bundles(rig: Rig, plan: Plan) -> Figures:
    counts, idle, jobs = plan.size(([1, 100, 1000], 4, 200), ([1, 1000], 2, 50))
    rig.add("model", "SELECT 1 AS one")
    with rig.host():
        pass  # It fills the cache.
    for count in counts:
        for number in range(count):
            bundle = Path(f"of-{count}/p{number}")
            bundle.mkdir(parents=True)
            for file in Path("partners/model").glob("*.toml"):
                text = file.read_text().replace('"model"', f'"p{number}"')
                (bundle / file.name).write_text(re.sub(r"(?m)^id = .*", f'id = "{uuid.UUID(int=number + 1)}"', text))

    def one(count: int) -> dict[str, float]:
        began = time.perf_counter()
        with started(
            "host", f"serving {count} partner", "env", f"WAYBILL_PARTNERS=of-{count}", WAYBILL, "serve"
        ) as host:
            got = {
                "start, s": time.perf_counter() - began,
                "jobs/s to one of them": jobs / rig.deliver(host, "p0", jobs),
            }
            emptied_inbox(jobs)
            time.sleep(1)
            before = host.cpu_seconds() + rig.postgres.cpu_seconds()
            time.sleep(idle)
            got["idle host and database, % of a core"] = (
                (host.cpu_seconds() + rig.postgres.cpu_seconds() - before) * 100 / idle
            )
            return got | {"peak MiB": host.peak_mib()}

    got = plan.turns(lambda: {f"{count}: {name}": value for count in counts for name, value in one(count).items()})
    start, peak = median(got["1000: start, s"]), median(got["1000: peak MiB"])
    rates = [got[f"{count}: jobs/s to one of them"] for count in (1000, 1)]
    yield Row(f"{jobs} jobs to one of 1,000 bundles", "that bundle alone", "jobs/s", *rates)
    yield f"With 1,000 bundles, a host starts in {start} s, and its memory peaks at {peak} MiB."
    titles = [name.removeprefix("1: ") for name in got if name.startswith("1: ")]
    yield Plot([Panel(title, "bundles", {count: got[f"{count}: {title}"] for count in counts}) for title in titles])
