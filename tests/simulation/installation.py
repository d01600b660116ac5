"""A real host with its database, whose clock the simulation moves. People reach it only by its API and commands."""

import http.client
import json
import os
import re
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from rig import WAYBILL
from servers import run, started, until

TENANTS = [str(uuid.UUID(int=1)), str(uuid.UUID(int=2))]
# The clock only moves forward. Schedules run in the morning, so none becomes due during a step that begins at noon.
FIRST_NOON = datetime.fromisoformat("2040-01-01 12:00")
CONFIGURATION = """
http = { listen = "127.0.0.1:0", corrections = true }
plugins = { every_seconds = 1 }
worker = { concurrency = 4, first_backoff_seconds = 1, longest_backoff_seconds = 1 }
recovery = { every_seconds = 1 }
reconciler = { every_seconds = 1 }
watcher = { every_seconds = 1, checks_every_seconds = 5 }
retention = { history = "7 days", events = "7 days", idempotency_keys = "7 days" }
"""
# It is null while the host works, and otherwise changes with everything that the host has done.
PROGRESS = """
SELECT concat_ws(' ', (SELECT count(*) FROM export_jobs), (SELECT count(*) FROM export_attempt_events),
                 (SELECT max(read_at) FROM answers), (SELECT max(tried_at) FROM answer_folders),
                 (SELECT max(ended_at) FROM row_balances), (SELECT max(active_since) FROM destination_versions))
WHERE NOT EXISTS (SELECT FROM export_jobs WHERE status IN ('Running', 'Delivering'))
  AND NOT EXISTS (SELECT FROM answer_folders WHERE expires_at > now())
"""
# Prepares a new database for the rows of another, whose clock is `offset` ahead.
EMPTY = """
SET session_replication_role = replica;
DO $$ BEGIN
    PERFORM setval('information_schema.milliseconds_ahead', {offset});
    EXECUTE (SELECT 'TRUNCATE ' || string_agg(quote_ident(tablename), ', ') FROM pg_tables WHERE schemaname = 'public');
END $$
"""
# Waybill recognizes a restored dump by the object id of this table. A copy must not look like another restore.
JOBS_OID = "'public.export_jobs'::regclass::oid::bigint"


class Refused(Exception):
    """The API has refused a request."""

    def __init__(self, request: str, reply: str) -> None:
        problem = json.loads(reply)
        self.code = problem["code"]
        super().__init__(f"{request} was refused as {self.code}: {problem['detail']}")


class Installation:
    def __init__(self, stack: ExitStack, url: str, seed: int) -> None:
        self.url = url
        self.database = stack.enter_context(psycopg.connect(url, autocommit=True))
        self.host = stack.enter_context(ExitStack())
        Path("waybill.toml").write_text(CONFIGURATION)
        os.environ.update(WAYBILL_DATABASE_URL=url, WAYBILL_ADMIN_URL=url, WAYBILL_CONFIG="waybill.toml")
        # The seed chooses the date, so that it meets the same weekends and month ends whenever it runs.
        self.let_pass(FIRST_NOON + timedelta(days=seed % 1461) - self.now())
        self.tokens = {"admin": new_token("admin", "--role", "admin", "--all-tenants")}

    def invite_people(self) -> None:
        roles = [f"--role={role}" for role in ("creator", "operator", "replacer", "reconciler", "downloader")]
        self.tokens["approver"] = new_token("approver", "--role", "approver", "--all-tenants")
        for tenant in TENANTS:
            self.tokens[tenant] = new_token(f"operator-{tenant[-1]}", *roles, "--tenant", tenant)

    def sql(self, statement: str, *values: object) -> Any:
        """Returns the first value of the result."""
        cursor = self.database.execute(statement, values or None)
        return (cursor.fetchone() or [None])[0] if cursor.description else None

    def now(self) -> datetime:
        return self.sql("SELECT now() AT TIME ZONE 'UTC'")

    def let_pass(self, span: timedelta) -> None:
        offset = "information_schema.milliseconds_ahead"
        self.sql(f"SELECT setval('{offset}', last_value + %s) FROM {offset}", span // timedelta(milliseconds=1))
        # This stands for the heartbeats of that time.
        self.sql("UPDATE hosts SET seen_at = now() WHERE stopped_at IS NULL")

    def start(self) -> None:
        host = self.host.enter_context(started("host", "listening on", WAYBILL, "serve"))
        self.address = re.findall(r"listening on.*?(127\.0\.0\.1:\d+)", host.log.read_text())[0]
        for bundle in Path("partners").iterdir():
            # A line about compiling also names the bundle, before it is served or refused.
            loaded = re.compile(rf'(?m)^(?!.*compil).*bundle="{bundle.name}"')
            until(bundle.name, partial(lambda line: line.search(host.log.read_text()), loaded))

    def stop(self) -> None:
        self.host.close()

    def request(self, person: str, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.tokens[person]}", "Idempotency-Key": str(uuid.uuid4())}
        with closing(http.client.HTTPConnection(self.address, timeout=120)) as client:
            client.request(method, path, None if body is None else json.dumps(body), headers)
            reply = client.getresponse()
            text = reply.read().decode()
        if reply.status >= 400:
            raise Refused(f"{method} {path} {body}", text)
        return json.loads(text) if "json" in reply.headers["Content-Type"] else text

    def command(self, person: str, *words: str) -> str:
        """Runs a command over the API. It must end with the exit code 0."""
        access = [f"WAYBILL_SERVER=http://{self.address}", f"WAYBILL_TOKEN={self.tokens[person]}"]
        return run("env", "-u", "WAYBILL_DATABASE_URL", "-u", "WAYBILL_CONFIG", *access, WAYBILL, *words)

    def progress(self) -> str | None:
        return self.sql(PROGRESS)

    def wait_until_idle(self, seconds: float = 1.5) -> None:
        """Waits until the host has done nothing for this long. Its duties run each second."""

        def has_rested() -> bool:
            nonlocal last, since
            if (progress := self.progress()) is None or progress != last:
                last, since = progress, time.monotonic()
            return time.monotonic() - since > seconds

        last, since = None, time.monotonic()
        until("the host to be idle", has_rested, every=0.25)

    def back_up(self) -> None:
        run("pg_dump", "--clean", "--exclude-schema", "source", "--file", "backup.sql", self.url)

    @contextmanager
    def copy(self) -> Iterator[Callable[..., Any]]:
        """Copies the database, and gives a function that runs a command there. It returns the JSON with the exit code."""

        def run_there(*words: str) -> Any:
            environment = os.environ | {"WAYBILL_DATABASE_URL": url}
            ended = subprocess.run([WAYBILL, *words, "--json"], env=environment, capture_output=True, check=False)
            return json.loads(ended.stdout or ended.stderr) | {"exit_code": ended.returncode}

        url, name = f"{self.url}_copy", self.url.rsplit("/", 1)[1] + "_copy"
        offset = self.sql("SELECT last_value FROM information_schema.milliseconds_ahead")
        self.sql(f"CREATE DATABASE {name} TEMPLATE migrated")
        rows = run("pg_dump", "--data-only", "--exclude-schema", "source", self.url)
        difference = self.sql(f"SELECT jobs_oid # {JOBS_OID} FROM public.database_origin")
        rows += f"\nUPDATE public.database_origin SET jobs_oid = {difference} # {JOBS_OID};\n"
        run("psql", "-q1", "-v", "ON_ERROR_STOP=1", url, "-c", EMPTY.format(offset=offset), "-f", "-", feed=rows)
        yield run_there
        self.sql(f"DROP DATABASE {name} WITH (FORCE)")

    def restore(self) -> None:
        """Takes the first steps of the guide to restores."""
        self.stop()
        run("psql", "-q1", "-v", "ON_ERROR_STOP=1", "--file", "backup.sql", self.url)
        run(WAYBILL, "database", "restored", "--reason", "the disk failed", "--as", "admin")
        self.start()


def new_token(name: str, *options: str) -> str:
    return run(WAYBILL, "token", "create", name, *options, "--expires-in", "2y", "--as", f"owner-of-{name}")
