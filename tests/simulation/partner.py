"""What is true at one destination: the tenant's payments, and what the partner has done with the files."""

import csv
from dataclasses import dataclass, field
from decimal import Decimal

from bundle import Bundle
from destination import Broken, Destination
from installation import Installation

SOURCE = """CREATE SCHEMA source; CREATE TABLE source.payments (
tenant uuid, bundle text, id integer, amount numeric, payee text, is_expense boolean, changed_at timestamptz)"""
RETURN = """<BkToCstmrDbtCdtNtfctn><Ntfctn><Id>{number}</Id><Ntry><Amt Ccy="EUR">{amount}</Amt>
<CdtDbtInd>{direction}</CdtDbtInd><NtryDtls><TxDtls><Refs><EndToEndId>{key}</EndToEndId></Refs><RtrInf/></TxDtls>
</NtryDtls></Ntry></Ntfctn></BkToCstmrDbtCdtNtfctn>"""


@dataclass
class Payment:
    key: int
    amount: Decimal
    # The name of the file by which it was paid, or "hand".
    paid_by: str | None = None
    is_withdrawn: bool = False
    # The partner has said that it was not paid, and no operator has acted since.
    is_newly_refused: bool = False
    # The first morning on which it could have been sent without a person.
    due_on: int | None = None


@dataclass
class File:
    name: str
    payments: list[Payment]
    arrived_on: int
    refused: list[Payment] = field(default_factory=list)
    # The day on which the partner will answer, until they have.
    answer_on: int | None = None


class Partner(Destination):
    def __init__(self, waybill: Installation, bundle: Bundle, tenant: str, seed: int) -> None:
        super().__init__(waybill, tenant, bundle.destination(tenant), bundle.folder(tenant), seed)
        self.bundle = bundle
        self.payments: dict[int, Payment] = {}
        self.files: dict[str, File] = {}
        # The name of each return, with the file that it is about if that is one of ours.
        self.returns: dict[str, File | None] = {}
        self.removed_answers: set[str] = set()
        self.is_retired = self.is_disabled = False
        (self.folder / "answers").mkdir(parents=True)

    def lacking(self) -> list[Payment]:
        return [one for one in self.payments.values() if not one.paid_by and not one.is_withdrawn]

    def enter(self, days_ago: int = 0, payee: str = "Müller", is_expense: bool = False) -> Payment:
        # Both tenants count from 1, and differ in their amounts.
        payment = Payment(len(self.payments) + 1, Decimal(self.random.randrange(10_000, 999_999)).scaleb(-2))
        self.payments[payment.key] = payment
        insert = "INSERT INTO source.payments VALUES (%s, %s, %s, %s, %s, %s, now() - %s * interval '1 day')"
        self.waybill.sql(
            insert, self.tenant, self.bundle.name, payment.key, payment.amount, payee, is_expense, days_ago
        )
        return payment

    def change_source(self, statement: str, key: int) -> None:
        self.waybill.sql(f"{statement} WHERE (tenant, bundle, id) = (%s, %s, %s)", self.tenant, self.bundle.name, key)

    def work(self, today: int) -> bool:
        """Processes new files, and writes the answers that are due. Returns true if it has answered."""
        for path in sorted(self.folder.glob("*.csv")):
            if path.name not in self.files:
                self.receive(path.name, list(csv.DictReader(path.read_text("iso-8859-1").splitlines())), today)
        due = [file for file in self.files.values() if file.answer_on is not None and file.answer_on <= today]
        for file in due:
            self.answer(file)
        return bool(due)

    def receive(self, name: str, rows: list[dict[str, str]], today: int) -> None:
        file = self.files[name] = File(name, [self.payments[int(row["id"])] for row in rows], today)
        if self.bundle.has_answers:
            file.answer_on = today
            if self.has_faults:
                file.refused = file.payments[: self.random.choices([0, 1, len(rows)], [6, 1, 1])[0]]
                file.answer_on += self.random.choices([0, 1, 1000], [10, 2, 1])[0]
        self.log(f"gets {name} with {keys(file.payments)}, refuses {keys(file.refused)}, answers on {file.answer_on}")
        for row, payment in zip(rows, file.payments, strict=True):
            if payment.paid_by:
                raise Broken(f"once: {self.folder.name} gets {payment.key}, which was paid by {payment.paid_by}")
            if Decimal(row["amount"]) != payment.amount:
                raise Broken(f"sums: {self.folder.name} gets {row}, which is not its tenant's")
            payment.paid_by = None if payment in file.refused else name
            payment.due_on, payment.is_newly_refused = None, False

    def answer(self, file: File) -> None:
        lines = [f"{one.key},{'refused' if one in file.refused else 'ok'}\n" for one in file.payments]
        self.publish(file.name.replace(".csv", ".txt"), "id,result\n" + "".join(lines))
        file.answer_on = None
        for payment in file.refused:
            payment.is_newly_refused = True

    def remove_refused(self, name: str) -> None:
        """The partner removes a file and its answer, so that it can be sent again under its name."""
        file = self.files.pop(name)
        if file.refused != file.payments:
            raise Broken(f"advice: {self.folder.name} has accepted rows of {name}, which is to count as not delivered")
        (self.folder / name).unlink()
        answer = (self.folder / "answers" / name).with_suffix(".txt")
        answer.unlink()
        self.removed_answers.add(answer.name)

    def write_return(self, key: int, amount: Decimal, direction: str, about: File | None) -> None:
        name = f"return-{len(self.returns)}.xml"
        self.returns[name] = about
        self.log(f"{name} has the id {key}, and is about {about.name if about else 'another system'}")
        self.publish(name, RETURN.format(number=len(self.returns), key=key, amount=amount, direction=direction))

    def publish(self, name: str, text: str) -> None:
        (self.folder / "answers" / name).write_text(text)


def keys(payments: list[Payment]) -> list[str]:
    return [str(one.key) for one in payments]
