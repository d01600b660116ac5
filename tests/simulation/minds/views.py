"""Compares the counts, sums, states and dates in each of Waybill's views with the books."""

from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any

from .bank import Bank
from .books import File, Payment, Window, total

# What is compared, what Waybill says, and what is true.
Figure = tuple[str, object, object]


def differences(bank: Bank) -> list[str]:
    figures = [*status(bank), *partner(bank), *balance(bank), *statement(bank), *lookups(bank)]
    for file in bank.files.values():
        figures += explanation(bank, file)
    for payment in bank.payments:
        figures += history(bank, payment)
    return [f"{what} is {said}, not {true}" for what, said, true in figures if said != true]


def status(bank: Bank) -> Iterator[Figure]:
    # A refusal of a second copy needs a person only if no other decision about its file has covered it.
    optional = {key for key, file in bank.files.items() if any(line.is_refused_copy() for line in file.lines)}
    true = {key for key, file in bank.files.items() if file.needs_person()}
    yield "status", bank.listed() - (optional - true), true


def partner(bank: Bank) -> Iterator[Figure]:
    said, true = bank.get(f"/v1/destinations/{bank.destination}")["record_of_rows"], standings(bank)
    yield "the partner's owed rows", sum(said["owed"].values()), true["owed"]
    yield "the partner's refused rows", said["refused"], true["refused"]


def standings(bank: Bank) -> Counter[str]:
    return Counter(payment.standing() for payment in bank.payments)


def balance(bank: Bank) -> Iterator[Figure]:
    [query] = bank.post("row-balances")["queries"]
    said = {one["standing"]: (one["rows"], Decimal(one["sum"])) for one in query["tallies"]}
    true = {
        standing: (rows, sum(one.amount for one in bank.payments if one.standing() == standing))
        for standing, rows in standings(bank).items()
    }
    yield "the balance", said, true


def lookups(bank: Bank) -> Iterator[Figure]:
    found = bank.post("row-lookups", keys=[str(one.key) for one in bank.payments])["rows"]
    for said, payment in zip(found, bank.payments, strict=True):
        yield f"the lookup of {payment.key}", said["standing"], payment.standing()


def statement(bank: Bank) -> Iterator[Figure]:
    months = {f"{file.sent[0]:%Y-%m}" for file in bank.files.values()}
    for month in months:
        said = bank.get(f"statement?month={month}")
        files = [file for file in bank.files.values() if f"{file.sent[0]:%Y-%m}" == month]
        totals = {one["arrival"]: figures_in(one) for one in said["totals"]}
        true = {kind: figures_of(those) for kind in ("delivered", "resent") if (those := with_arrival(files, kind))}
        yield f"the total of {month}", totals, true
        for line in said["deliveries"]:
            key = line["delivery_key"]
            own = [file for file in with_arrival(files, line["arrival"]) if key in (file.key, file.key.split("-p")[0])]
            yield f"the statement of {key}", figures_in(line), figures_of(own)
            yield f"the date of {key} in the statement", all(is_within(line["at"], file.sent) for file in own), True


def with_arrival(files: list[File], arrival: str) -> list[File]:
    return [file for file in files if file.is_called_lost == (arrival == "resent")]


def figures_in(said: Any) -> dict[str, object]:
    counts = {name: said[name] or 0 for name in ("rows", "accepted_rows", "refused_rows")}
    return counts | {
        name: sum(Decimal(one[name] or 0) for one in said["sums"]) for name in ("sent", "accepted", "refused")
    }


def figures_of(files: list[File]) -> dict[str, object]:
    lines = [line for file in files for line in file.lines]
    paid, unpaid = [line for line in lines if line.counts_as_accepted()], [line for line in lines if line.is_unpaid()]
    counts = {"rows": len(lines), "accepted_rows": len(paid), "refused_rows": len(unpaid)}
    return counts | {"sent": total(lines), "accepted": total(paid), "refused": total(unpaid)}


def explanation(bank: Bank, file: File) -> Iterator[Figure]:
    said, true = bank.get(f"/v1/jobs/{file.key}/explanation"), figures_of([file])
    [sums], answers, advice = said["keyed_rows"]["sums"], said.get("standing") or {}, said.get("recommended") or {}
    for name in ("sent", "accepted", "refused"):
        yield f"the {name} sum of {file.key}", Decimal(sums[name] or 0), true[name]
    yield f"the accepted rows of {file.key}", answers.get("accepted_rows") or 0, true["accepted_rows"]
    if not file.is_refused:
        named = [line for line in file.lines if line.refused]
        yield f"the refused rows of {file.key}", answers.get("refused_rows", 0), len(named)
        yield f"the undecided rows of {file.key}", answers.get("undecided_rows", 0), len(file.undecided())
    if file.needs_person():
        advises_retry = (advice.get("request") or {}).get("path", "").split("?")[0].endswith("/retry")
        is_safe = not (file.is_duplicate or file.is_disputed)
        yield f"the advice on {file.key} ({advice.get('advice')})", (bool(advice), advises_retry), (True, is_safe)


def history(bank: Bank, payment: Payment) -> Iterator[Figure]:
    [said] = bank.get(f"/v1/rows?key={payment.key}&destination={bank.destination}")["rows"]
    yield f"the state of {payment.key}", said["standing"], payment.standing()
    yield f"the amount of {payment.key}", said["amount"], f"{payment.amount} EUR"
    if payment.times_paid() > 1:
        yield f"whether {payment.key} arrived twice", said["arrived_twice"], True
    jobs = {event["delivery_key"]: event["job"] for event in said["history"] if event["job"]}
    yield f"the files of {payment.key}", list(jobs), [line.file.key for line in payment.lines]
    for line in payment.lines:
        told = [one for one in said["story"] if one["job"] == jobs.get(line.file.key)]
        dates = {
            "file": line.file.sent,
            "answer": None if line.file.has_both_results else line.accepted,
            "return" if line.is_returned else "refusal": line.refused,
        }
        for kind, window in dates.items():
            times = [one["at"] for one in told if one["kind"] == kind]
            if window and not (times and is_within(times[-1], window)):
                yield f"the date of the {kind} of {payment.key} in {line.file.key}", times, window[0].isoformat()


def is_within(time: str, window: Window) -> bool:
    return window[0] <= datetime.fromisoformat(time).replace(tzinfo=None) <= window[1]
