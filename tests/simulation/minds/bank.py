"""One destination: the bank's answers, and the operator's decisions. Each step also updates the books."""

import csv
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

from bundle import DESTINATION, MANIFEST, RETURNS, SHAPES
from destination import Broken, Destination
from installation import TENANTS, Installation
from partner import RETURN
from servers import until

from .books import File, Line, Payment, Window

REASON = "the bank says so"
REPORTS = """[[answers]]
builtin = "pain002"
name = "answers/*.txt"
period_seconds = 86400
every_seconds = 3600"""
QUERY = """[shared.queries.rows]
url = "{url}"
sql = "SELECT id, amount FROM source.payments WHERE bundle = '{name}' ORDER BY id"
all_rows = true
row_key = ["id"]
send = "once"
amount = "amount"
currency = "EUR"
"""
REPORT = """<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.10"><CstmrPmtStsRpt>
<GrpHdr><MsgId>{number}</MsgId></GrpHdr><OrgnlGrpInfAndSts><OrgnlMsgId>{key}</OrgnlMsgId><GrpSts>{status}</GrpSts>
<StsRsnInf><Rsn><Cd>{code}</Cd></Rsn></StsRsnInf></OrgnlGrpInfAndSts>
<OrgnlPmtInfAndSts><OrgnlPmtInfId>1</OrgnlPmtInfId>{rows}</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>"""
REFUSAL = "<TxInfAndSts><OrgnlEndToEndId>{}</OrgnlEndToEndId><TxSts>RJCT</TxSts></TxInfAndSts>"


class Bank(Destination):
    def __init__(self, waybill: Installation, shape: str, number: int, seed: int) -> None:
        self.name, self.shape = f"{shape}{number}", shape
        destination = f"00000000-0000-0000-0001-{number:012}"
        super().__init__(waybill, TENANTS[0], destination, Path("inbox", self.name).resolve(), seed)
        self.payments: list[Payment] = []
        self.files: dict[str, File] = {}
        self.answers = 0

    def write_bundle(self) -> None:
        (self.folder / "answers").mkdir(parents=True)
        folder = Path("partners", self.name)
        folder.mkdir(parents=True)
        manifest = MANIFEST.format(name=self.name, revision=1, read_back=1, has_proof="true")
        shape = SHAPES[self.shape].format(stem="{key}", query="rows")
        (folder / "partner.toml").write_text(f"{manifest}\n{shape}\n{REPORTS}\n{RETURNS}")
        destination = DESTINATION.format(self.destination, self.name, self.tenant, self.folder)
        (folder / "destinations.toml").write_text(QUERY.format(url=self.waybill.url, name=self.name) + destination)

    def during(self, what: str, start: Callable[[], object], has_ended: Callable[[], bool]) -> Window:
        began = self.waybill.now()
        start()
        until(what, has_ended, every=0.1)
        return began, self.waybill.now()

    def send_next_delivery(self, today: int) -> list[File]:
        """Enters new payments, and runs a job. Its files must have exactly the payments that are to be sent."""
        for _ in range(self.random.randint(2, 3)):
            payment = Payment(len(self.payments) + 1, Decimal(self.random.randrange(100, 99_999)).scaleb(-2))
            self.payments.append(payment)
            insert = "INSERT INTO source.payments (bundle, id, amount) VALUES (%s, %s, %s)"
            self.waybill.sql(insert, self.name, payment.key, payment.amount)
        key = f"{self.name}day{today}"
        sent = self.during(
            key,
            lambda: self.post("/v1/jobs", destination=self.destination, delivery_key=key),
            lambda: self.get(f"/v1/jobs/{key}")["status"] == "Completed",
        )
        files = [self.receive(path, sent) for path in sorted(self.folder.glob("*.csv")) if path.stem not in self.files]
        if lacking := [one.key for one in self.payments if one.standing() == "owed"]:
            raise Broken(f"green: {key} lacks {lacking}")
        return files

    def receive(self, path: Path, sent: Window) -> File:
        file = self.files[path.stem] = File(path.stem, sent)
        for row in csv.DictReader(path.read_text().splitlines()):
            payment = self.payments[int(row["id"]) - 1]
            if payment.standing() != "owed" or payment.times_paid():
                raise Broken(f"once: {file.key} has {payment.key}, which is {payment.standing()}")
            payment.lines.append(Line(payment, file))
            file.lines.append(payment.lines[-1])
        self.log(f"gets {file.key} with {[line.payment.key for line in file.lines]}")
        return file

    def publish(self, suffix: str, text: str) -> Window:
        self.answers += 1
        (self.folder / "answers" / f"{self.answers}.{suffix}").write_text(text)
        count = "SELECT count(*) FROM answers WHERE destination_id = %s AND read_at IS NOT NULL"
        return self.during(
            "an answer to be read",
            lambda: self.post("answer-fetches"),
            lambda: self.waybill.sql(count, self.destination) >= self.answers,
        )

    def report(self, file: File, status: str, code: str, refused: list[Line]) -> Window:
        self.log(f"answers {file.key} with {status} {code}, and refuses {[line.payment.key for line in refused]}")
        file.is_answered, rows = True, "".join(REFUSAL.format(line.payment.key) for line in refused)
        return self.publish(
            "txt", REPORT.format(number=self.answers, key=file.key, status=status, code=code, rows=rows)
        )

    def accept(self, file: File, refused: list[Line]) -> None:
        when = self.report(file, "PART" if refused else "ACSC", "NARR", refused)
        for line in file.lines:
            line.accepted, line.refused = (None, when) if line in refused else (when, None)

    def refuse(self, file: File, is_duplicate: bool) -> None:
        self.report(file, "RJCT", "DU01" if is_duplicate else "FF01", [])
        file.is_refused, file.is_duplicate = True, is_duplicate

    def accept_after_all(self, file: File) -> None:
        """That withdraws the decision to send its rows again. It comes too late for those that have gone."""
        file.is_disputed, file.has_both_results = file.is_refused or file.was_sent_again(), file.is_refused
        file.is_refused = file.is_duplicate = file.is_called_lost = False
        self.accept(file, [])
        for line in file.lines:
            line.is_to_be_repeated = False

    def give_back(self, line: Line) -> None:
        payment = line.payment
        self.log(f"returns {payment.key} of {line.file.key}")
        text = RETURN.format(number=self.answers, key=payment.key, amount=payment.amount, direction="CRDT")
        line.refused, line.is_returned = self.publish("xml", text), True

    def act(self, verb: str, file: File, **fields: object) -> None:
        reply = self.post(f"/v1/jobs/{file.key}/actions/{verb}", reason=REASON, **fields)
        self.log(f"{verb} {file.key} {fields}: {reply['sentence']}")

    def call_lost(self, file: File) -> None:
        self.act("resend", file, build_anew=True)
        file.is_called_lost = True
        for line in file.lines:
            line.payment.send_again()

    def retry(self, file: File, lines: list[Line] | None) -> None:
        """Without a selection, this retries all rows that await a decision."""
        self.act("retry", file, **({"keys": [str(line.payment.key) for line in lines]} if lines else {}))
        for line in lines or file.undecided():
            line.payment.send_again()

    def write_off(self, line: Line) -> None:
        self.act("give-up", line.file, keys=[str(line.payment.key)])
        line.payment.is_given_up_with_file = line.file.is_refused and line.file.undecided() == [line]
        line.payment.is_written_off = True

    def give_up(self, file: File) -> None:
        """Ends a dispute in the way that the job's explanation offers."""
        way_out = self.get(f"/v1/jobs/{file.key}/explanation")["way_out"]
        self.act("give-up", file, **({"rows": "written_off"} if way_out.get("has_rows") else {}))
        file.is_disputed = False

    def listed(self) -> set[str]:
        return {item.get("delivery_key") or item.get("kind") or item["check"] for item in self.items()}
