"""Many small jobs."""

import getpass
import sys
import tempfile
from pathlib import Path

from psycopg.sql import quote

from figures import Figures, Plan, Row, median
from rig import INBOX, WAYBILL, Rig, emptied_inbox
from servers import ROOT, distant, run, sftp, started, timed, until
from statements import pgbench, statement


def create_small_table(rig: Rig) -> str:
    """Returns its rows as CSV, which are 10 KiB."""
    rig.sql("CREATE TABLE small AS SELECT n, repeat(md5(n::text), 3) AS words FROM generate_series(1, 102) AS n")
    return run("psql", rig.url(), "-c", "COPY small TO STDOUT CSV HEADER")


def to_openssh(rig: Rig, plan: Plan) -> Figures:
    # Peers that log in for each file get fewer files; their rate does not depend on it.
    jobs, few = plan.size((2000, 96), (400, 24))
    Path("file").write_text(create_small_table(rig))
    far = rig.stack.enter_context(distant(rig.ssh_port, 0.02))
    rig.add("near", "SELECT * FROM small", rig.ssh_port)
    account = f"host=127.0.0.1,port={rig.ssh_port},user={getpass.getuser()},key_file=key"
    rclone = ["rclone", "--config=", "copyto", "file", f":sftp,{account},shell_type=none:{INBOX.resolve()}/{{}}"]
    procrastinate = [sys.executable, "-B", ROOT / "tests/bench/usual_stack.py", rig.url(), rig.ssh_port, few]

    def rate(files: int, seconds: float) -> float:
        emptied_inbox(files)
        return files / seconds

    def puts(port: int, files: int, flag: str = "") -> float:
        return rate(files, timed(*sftp(port), feed="".join(f"put {flag} file {n}\n" for n in range(files))))

    def turn() -> dict[str, float]:
        rig.backlog(host, "near", jobs)
        parts = {"host": host, "PostgreSQL": rig.postgres, "sshd": rig.sshd}
        before = {name: part.cpu_seconds() for name, part in parts.items()}
        return {
            "ours": rate(jobs, rig.drain(host, jobs)),
            **{name: 1000 * (part.cpu_seconds() - before[name]) / jobs for name, part in parts.items()},
            "sftp": puts(rig.ssh_port, jobs),
            "sftp -f": puts(rig.ssh_port, jobs, "-f"),
            "rclone": rate(few, timed("xargs", "-P8", "-I{}", *rclone, feed="\n".join(map(str, range(few))))),
            "procrastinate": rate(few, float(run(*procrastinate))),
        }

    with rig.host() as host:
        got = plan.turns(turn)
    work = f"{jobs:,} files of 10 KiB"
    yield Row(work, "`sftp -b`, one session", "files/s", got["ours"], got["sftp"])
    yield Row(work, "`sftp -b` with fsync (`put -f`)", "files/s", got["ours"], got["sftp -f"])
    yield Row(work, "rclone once a file, eight at a time", "files/s", got["ours"], got["rclone"])
    yield Row(work, "procrastinate with paramiko", "files/s", got["ours"], got["procrastinate"])
    costs = ", ".join(f"{name} {median(got[name])} ms" for name in ("PostgreSQL", "host", "sshd"))
    yield f"Processor time for one job: {costs}."

    rig.add("far", "SELECT * FROM small", far)
    rig.remove("near")
    with rig.host() as host:
        got = plan.turns(lambda: {"ours": rate(few, rig.deliver(host, "far", few)), "sftp": puts(far, few)})
    yield Row(f"{few} such files, 20 ms away", "`sftp -b`, one session", "files/s", got["ours"], got["sftp"])


def journal(rig: Rig, plan: Plan) -> Figures:
    """A flush costs nothing where the data directory is in memory."""
    jobs = plan.size(1000, 320)
    create_small_table(rig)
    rig.add("near", "SELECT * FROM small", rig.ssh_port)
    memory = rig.stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))

    def rate(data: str) -> float:
        with rig.host(f"directories.data = '{data}'") as host:
            seconds = rig.deliver(host, "near", jobs)
        emptied_inbox(jobs)
        return jobs / seconds

    got = plan.turns(lambda: {"disk": rate("data"), "memory": rate(memory)})
    yield Row(f"{jobs:,} files of 10 KiB", "the same with the journal in memory", "files/s", got["disk"], got["memory"])
    written = sum(file.stat().st_size for file in Path("data").glob("journal-*/*.jsonl"))
    composing = rig.sql("""
        SELECT 1000 * extract(epoch FROM clock_timestamp() - statement_timestamp()) / count(journal_entry(id, '{}')) FROM export_jobs""")
    size = written / jobs / len(got["disk"]) / 1000
    yield f"A file takes {size:.1f} kB of the journal, and PostgreSQL composes its entry in {composing:.2f} ms."


def worker_script(rig: Rig) -> str:
    """What a worker asks for one job, with the documents of a real one."""
    destination = quote(rig.sql("SELECT id FROM destinations"))

    def detail(kind: str) -> str:
        found = "SELECT detail::text FROM export_attempt_events WHERE %s IN (kind, detail ->> 'evidence') LIMIT 1"
        # pgbench would take a colon for a variable.
        return quote(rig.sql(found, kind).replace('":', '"\0').replace(":", "_").replace("\0", ":"))

    job = ":job::uuid"
    file = [job, 8, "sha256('')", "'here'", "'/'", job, False, detail("DeliveryAuthorized")]
    return "".join([
        "SELECT job, message FROM numbered WHERE n = (SELECT nextval('next_job')) \\gset\n",
        statement("receive_wakeups", "'me'", job, f"ARRAY[{destination}]", 1, 30),
        statement("policy_facts", job),
        statement("claim", job, job, 1, "'me'", 60, detail("Claimed"), ":message"),
        statement("find_check", destination, "''", "''"),
        statement("authorize_delivery", job, job, *file),
        statement("append_evidence", job, job, "'me'", detail("baseline")),
        statement("intend_publish", job, job, detail("PublishIntended")),
        statement("append_evidence", job, job, "'me'", detail("publish")),
        statement("finish_delivery", job, job, "'Completed'", "NULL", detail("Finished"), 60, "NULL", detail("receipt")),
    ])  # fmt: skip


def to_directory(rig: Rig, plan: Plan) -> Figures:
    jobs = plan.size(1000, 320)
    rig.add("local", "SELECT 1 AS one")
    node = ROOT / "target/bench/node"

    def limit() -> float:
        with started("upkeep", "serving", WAYBILL, "serve", "--roles", "upkeep"):
            rig.create("local", jobs)
            until("the wake-ups", lambda: rig.sql("SELECT count(*) FROM wakeups") == jobs)
        rig.sql("""
            CREATE TABLE numbered (n, job, message) AS SELECT row_number() OVER (ORDER BY ready_at), job_id, message_id FROM wakeups;
            CREATE UNIQUE INDEX ON numbered (n);
            CREATE SEQUENCE next_job OWNED BY numbered.n;
            GRANT ALL ON numbered, next_job TO PUBLIC""")
        rate = pgbench(rig.url("waybill_worker"), worker_script(rig), 8, jobs)
        if rig.sql("SELECT count(*) FROM export_jobs WHERE status <> 'Completed'; DROP TABLE numbered"):
            raise RuntimeError("pgbench did not complete its jobs")
        return rate

    def turn() -> dict[str, float]:
        with rig.host() as host:
            ours = jobs / rig.deliver(host, "local", jobs)
        emptied_inbox(jobs)
        graphile = 5 * jobs / float(run(node / "node", node / "graphile.js", rig.url(), 5 * jobs))
        return {"ours": ours, "pgbench": limit(), "graphile": graphile}

    got, work = plan.turns(turn), f"{jobs:,} tiny files to a directory"
    yield Row(work, "pgbench with the worker's statements", "jobs/s", got["ours"], got["pgbench"])
    yield Row(work, "Graphile Worker, empty jobs (2 commits a job; ours 7)", "jobs/s", got["ours"], got["graphile"])
