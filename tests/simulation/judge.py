"""Compares what Waybill says with what is true at the partner. Partner.receive checks that nothing is paid twice."""

from decimal import Decimal

from bundle import ANSWER_DAYS, MAX_ROWS
from destination import Broken
from partner import Partner, Payment, keys

# How long rows that a balance has found may wait for another program's job.
DAYS_WITHOUT_JOB = 7


def check_green(partner: Partner, today: int) -> None:
    """If `status` lists nothing, the partner lacks only what the guarantees allow."""
    if partner.is_retired:
        return
    if partner.items():
        for payment in partner.lacking():
            payment.due_on = None
        return
    name = partner.folder.name
    if partner.bundle.has_typo:
        raise Broken(f"green: the settings of {name} are not in force")
    awaited = [file for file in partner.files.values() if file.answer_on is not None]
    if overdue := [file.name for file in awaited if today >= file.arrived_on + ANSWER_DAYS]:
        raise Broken(f"green: {name} has not answered {overdue}")
    not_told_yet = [payment for file in awaited for payment in file.refused]
    if late := [one for one in partner.lacking() if one not in not_told_yet and is_late(partner, one, today)]:
        raise Broken(f"green: {name} lacks {keys(late)}")


def is_late(partner: Partner, payment: Payment, today: int) -> bool:
    if payment.is_newly_refused and not partner.is_disabled:
        return True
    if payment.due_on is None or has_backlog_under_control(partner, today):
        return False
    return partner.bundle.is_scheduled or today > payment.due_on + DAYS_WITHOUT_JOB


def has_backlog_under_control(partner: Partner, today: int) -> bool:
    """Today's delivery was full, and the oldest rows go first."""
    sent = sum(len(file.payments) for file in partner.files.values() if file.arrived_on == today)
    return partner.bundle.has_max_rows and sent >= MAX_ROWS


def check_sums(partner: Partner, months: set[str]) -> None:
    """The statements list each file that the partner has, with what they got and refused."""
    unlisted = set(partner.files)
    for month in months:
        for line in partner.get(f"statement?month={month}")["deliveries"]:
            files = [partner.files[name] for name in line["files"] if name in unlisted]
            unlisted -= set(line["files"])
            if line["arrival"] == "unknown":
                continue
            if len(files) != len(line["files"]):
                raise Broken(f"sums: {partner.folder.name} lacks a file of {line}")
            true = {"sent": sum(one.amount for file in files for one in file.payments)}
            # A refusal counts once it is read and matched, which can take a person.
            if not partner.is_disabled and not partner.is_retired:
                true["refused"] = sum(one.amount for file in files if file.answer_on is None for one in file.refused)
            stated = {kind: sum(Decimal(one.get(kind) or 0) for one in line["sums"]) for kind in true}
            if stated["sent"] != true["sent"] or (stated != true and not has_open_answers(partner)):
                raise Broken(f"sums: {partner.folder.name} counts {true}, and the statement has {line}")
    if unlisted:
        raise Broken(f"sums: the statements of {partner.folder.name} lack {unlisted}")


def has_open_answers(partner: Partner) -> bool:
    kinds = {item.get("kind") or item.get("check") for item in partner.items()}
    return bool(kinds & {"answer_needs_person", "answers_not_fetched", "needs_attention", "bundles"})
