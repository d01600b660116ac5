"""One large answer of a partner: its time, and the host's memory."""

import time
from itertools import count
from pathlib import Path
from xml.etree import ElementTree
from xml.parsers import expat

from figures import Figures, Plan, Row, median
from formats import edit
from rig import INBOX, WAYBILL, Rig
from servers import Process, run, sftp, timed, until

PAYMENTS = "SELECT 'R-' || n AS id FROM generate_series(:first::integer + 1, :first::integer + :rows::integer) AS n"
READER = '\n[answers]\nbuiltin = "pain002"\nname = "{bank}-*.xml"\nperiod_seconds = 86400\nevery_seconds = 86400\n'
NAMESPACE = "urn:iso:std:iso:20022:tech:xsd:pain.002.001.03"
HEAD = """<Document xmlns="{namespace}"><CstmrPmtStsRpt>
<GrpHdr><MsgId>STATUS</MsgId><CreDtTm>2026-04-02T10:05:00Z</CreDtTm></GrpHdr>
<OrgnlGrpInfAndSts><OrgnlMsgId>{key}</OrgnlMsgId><OrgnlMsgNmId>pain.001.001.03</OrgnlMsgNmId></OrgnlGrpInfAndSts>
<OrgnlPmtInfAndSts><OrgnlPmtInfId>1</OrgnlPmtInfId>
"""
PAYMENT = """<TxInfAndSts><StsId>S-{row}</StsId><OrgnlEndToEndId>R-{row}</OrgnlEndToEndId>{status}
<OrgnlTxRef><Amt><InstdAmt Ccy="EUR">12.50</InstdAmt></Amt><Cdtr><Nm>Supplier {row}</Nm></Cdtr>
<CdtrAcct><Id><IBAN>DE89370400440532013000</IBAN></Id></CdtrAcct></OrgnlTxRef></TxInfAndSts>
"""
ACCEPTED, REFUSED = "<TxSts>ACSC</TxSts>", "<TxSts>RJCT</TxSts><StsRsnInf><Rsn><Cd>AC04</Cd></Rsn></StsRsnInf>"
ROWS_A_MIB = 3650


def write_report(file: Path, key: str, rows: int, first: int = 0) -> None:
    """A pain.002 that lists every payment, and refuses one in a hundred."""
    with file.open("w") as report:
        report.write(HEAD.format(namespace=NAMESPACE, key=key))
        report.writelines(PAYMENT.format(row=n, status=ACCEPTED if n % 100 else REFUSED) for n in range(first + 1, first + rows + 1))
        report.write("</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>\n")


def parse(file: Path) -> float:
    """The seconds in which expat, a parser in C, finds the file well formed."""
    began = time.perf_counter()
    with file.open("rb") as report:
        expat.ParserCreate().ParseFile(report)
    return time.perf_counter() - began


def load(rig: Rig, file: Path) -> float:
    """The seconds in which a script streams the results into a table with an index."""
    began = time.perf_counter()
    with rig.connection.cursor().copy("COPY results FROM STDIN") as copy:
        for _, element in ElementTree.iterparse(file):
            if element.tag == f"{{{NAMESPACE}}}TxInfAndSts":
                copy.write_row([element.findtext(f"{{{NAMESPACE}}}{name}") for name in ("OrgnlEndToEndId", "TxSts")])
                element.clear()
    return time.perf_counter() - began


def reading(rig: Rig, plan: Plan) -> Figures:
    (small, large), numbers = plan.size((10, 100), (2, 20)), count()
    firsts = count(0, large * ROWS_A_MIB)
    for bank, rule in {"bank": "", "keyed": '\nrow_key = ["id"]\nsend = "once"'}.items():
        rig.add(bank, PAYMENTS, rig.ssh_port)
        edit(f"partners/{bank}/destinations.toml", "all_rows = true", f"all_rows = true{rule}")
        manifest = Path(f"partners/{bank}/partner.toml")
        manifest.write_text(manifest.read_text() + READER.format(bank=bank))
    rig.sql("CREATE TABLE results (id text, result text); CREATE INDEX ON results (id)")

    def deliver(host: Process, mib: int, bank: str = "bank", first: int = 0) -> str:
        rig.deliver(host, bank, 1, rows=mib * ROWS_A_MIB, first=first)
        return str(rig.sql("SELECT delivery_key FROM export_jobs ORDER BY created_at DESC LIMIT 1"))

    def answer(key: str, mib: int, bank: str = "bank", first: int = 0) -> dict[str, float]:
        """The seconds from the listing to the job's standing. It fails unless that has the right counts."""
        rows, name = mib * ROWS_A_MIB, f"{bank}-{next(numbers)}.xml"
        write_report(Path("report"), key, rows, first)
        Path("report").rename(INBOX / name)
        rig.sql("CHECKPOINT")
        run(WAYBILL, "answer", "fetch", bank)
        until("the answer", lambda: rig.sql("SELECT read_at FROM answers WHERE name = %s", name), every=0.25)
        standing = "FROM job_answers JOIN answers ON id = answer_id WHERE name = %s"
        if rig.sql(f"SELECT ARRAY[accepted_rows, refused_rows] {standing}", name) != [rows - rows // 100, rows // 100]:
            raise RuntimeError(f"the answer was not counted: {run(WAYBILL, 'answer', 'list')}")
        (INBOX / name).replace(INBOX / "read")
        steps = {"whole": "raised_at - listed_at", "add up": "raised_at - read_at"}
        return {step: rig.sql(f"SELECT {span} {standing}", name).total_seconds() for step, span in steps.items()}

    def turn() -> dict[str, float]:
        first = next(firsts)
        keyed = answer(deliver(host, large, "keyed", first), large, "keyed", first)
        ours = answer(deliver(host, large), large) | {"keyed": keyed["whole"]}
        get = timed(*sftp(rig.ssh_port), feed="get read fetched")
        return ours | {"expat": get + parse(Path("fetched")), "script": get + load(rig, Path("fetched"))}

    def peak(mib: int) -> list[float]:
        with rig.host() as host:
            key = deliver(host, mib)
        # The host that is measured compiles nothing, and builds no file.
        with rig.host() as host:
            answer(key, mib)
            return [host.peak_mib()]

    at_small, at_large = peak(small), peak(large)
    with rig.host() as host:
        taken = plan.turns(turn)
    work = f"a pain.002 of {(INBOX / 'read').stat().st_size / 2**20:.0f} MiB with {large * ROWS_A_MIB:,} payments"
    yield Row(work, "`sftp`, then Python's `iterparse` and COPY", "s", taken["whole"], taken["script"])
    yield Row("the same for a query with a `row_key`", "that script", "s", taken["keyed"], taken["script"])
    yield Row(work, "`sftp`, then expat, which only checks the XML", "s", taken["whole"], taken["expat"])
    yield Row("the host's peak memory in reading it", f"an answer of {small} MiB", "MiB", at_large, at_small)
    yield f"Of Waybill's time, adding up the results takes {median(taken['add up'])} s."
