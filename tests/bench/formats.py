"""Large files as partners ask for them: compressed, encrypted, made by a template, or for Excel."""

import gzip
import os
import shlex
import time
import zipfile
from pathlib import Path

import psycopg
import xlsxwriter  # type: ignore[import-untyped]

from figures import Figures, Plan, Row
from large_files import create_contacts
from rig import INBOX, Rig, emptied_inbox
from servers import run, timed

COLUMNS = ["number", "id", "first_name", "last_name", "email", "company", "balance", "born"]
QUERY = f"SELECT {', '.join(COLUMNS)} FROM contacts"
TEMPLATE = (
    "{% for row in rows %}<row>"
    + "".join(f"<{name}>{{{{ row.{name} }}}}</{name}>" for name in COLUMNS)
    + "</row>\n{% endfor %}"
)


def edit(file: str, old: str, new: str) -> None:
    text = Path(file).read_text()
    if old not in text:
        raise RuntimeError(f"{file} does not have {old}")
    Path(file).write_text(text.replace(old, new))


def add_partners(rig: Rig, sheet_rows: int) -> None:
    for name in ("gzip", "zip"):
        rig.add(name, QUERY, options=["--option", f"compress={name}"])
    rig.add("xlsx", f"{QUERY} LIMIT {sheet_rows}", options=["--format", "xlsx"])

    rig.add("xml", QUERY)
    Path("partners/xml/template.j2").write_text(TEMPLATE)
    edit("partners/xml/partner.toml", '"csv"', '"template"')
    edit("partners/xml/partner.toml", "[options]", "[files]\ntemplate = 'template.j2'\n[options]\nformat = 'xml'")

    rig.add("openpgp", QUERY)
    Path("gnupg").mkdir(mode=0o700)
    os.environ["GNUPGHOME"] = str(Path("gnupg").resolve())
    rig.stack.callback(run, "gpgconf", "--kill", "all")
    run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", "bench", "future-default", "default", "never")
    Path("partners/openpgp/public.asc").write_text(run("gpg", "--armor", "--export"))
    Path("partners/openpgp/secret.asc").touch(mode=0o600)
    Path("partners/openpgp/secret.asc").write_text(run("gpg", "--armor", "--export-secret-keys"))
    edit("partners/openpgp/partner.toml", "[options]", "[files]\nrecipients = 'public.asc'\n[options]")
    edit("partners/openpgp/destinations.toml", "[[destination]]", "[[destination]]\nsigning_key_file = 'secret.asc'")


def lines_of(name: str, file: Path) -> int:
    """The rows of a delivered file, with the header if it has one, as another program reads them."""
    if name in ("zip", "xlsx"):
        with zipfile.ZipFile(file) as archive:
            if name == "xlsx":
                return archive.read("xl/worksheets/sheet1.xml").count(b"</row>")
            return archive.read(archive.namelist()[0]).count(b"\n")
    if name == "openpgp":
        return len(run("gpg", "--decrypt", file).splitlines())
    return (gzip.decompress(file.read_bytes()) if name == "gzip" else file.read_bytes()).count(b"\n")


def write_workbook(rig: Rig, count: int) -> float:
    began = time.perf_counter()
    with psycopg.connect(rig.url()) as connection, xlsxwriter.Workbook("file", {"constant_memory": True}) as workbook:
        sheet = workbook.add_worksheet()
        sheet.write_row(0, 0, COLUMNS)
        for number, (first, key, *rest) in enumerate(connection.execute(f"{QUERY} LIMIT {count}"), 1):
            sheet.write_row(number, 0, [first, str(key), *rest])
    return time.perf_counter() - began


def files(rig: Rig, plan: Plan) -> Figures:
    count, sheet_rows = plan.size((500_000, 100_000), (200_000, 20_000))
    create_contacts(rig, count)
    add_partners(rig, sheet_rows)
    psql = f"psql {rig.url()} -qc"
    csv = f"{psql} {shlex.quote(f'COPY ({QUERY}) TO STDOUT CSV HEADER')}"
    forest = f"COPY (SELECT xmlelement(name row, xmlforest({', '.join(COLUMNS)})) FROM contacts) TO STDOUT"
    scripts = {
        "gzip": f"{csv} | gzip",
        "zip": f"{csv} | zip -q",
        "openpgp": f"{csv} | gpg -z0 -se -r bench",
        "xml": f"{psql} {shlex.quote(forest)}",
    }

    def measure(name: str) -> dict[str, float]:
        rows = sheet_rows if name == "xlsx" else count
        rig.deliver(host, name, 1)
        if lines_of(name, next(INBOX.iterdir())) != rows + (name != "xml"):
            raise RuntimeError(f"the file of {name} does not have all rows")
        size, ours = emptied_inbox(1), rig.between("Claimed", "DeliveryAuthorized")
        if name == "xlsx":
            theirs = write_workbook(rig, rows)
        else:
            theirs = timed("bash", "-o", "pipefail", "-c", f"{scripts[name]} >file")
        sizes[name] = [size / 2**20], [Path("file").stat().st_size / 2**20]
        return {name: rows / ours, f"{name} peer": rows / theirs}

    def turn() -> dict[str, float]:
        return {side: speed for name in [*scripts, "xlsx"] for side, speed in measure(name).items()}

    sizes: dict[str, tuple[list[float], list[float]]] = {}
    with rig.host() as host:
        got = plan.turns(turn)
    for name, work, against in [
        ("gzip", f"{count:,} rows as gzipped CSV", "COPY piped through `gzip`"),
        ("zip", "those rows as CSV in a ZIP archive", "COPY piped through `zip`"),
        ("openpgp", "those rows as CSV, signed and encrypted but not compressed", "COPY piped through `gpg -z0 -se`"),
        ("xml", "those rows as XML, by a template", "PostgreSQL's `xmlforest` by COPY"),
        ("xlsx", f"{sheet_rows:,} rows for Excel", "psycopg with XlsxWriter"),
    ]:
        yield Row(work, against, "rows/s", got[name], got[f"{name} peer"])
    yield Row("the size of the gzipped file", "that of `gzip`", "MiB", *sizes["gzip"])
