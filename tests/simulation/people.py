"""An operator who does what Waybill recommends. They know the source, and the partner tells them the truth."""

from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from typing import Any

from destination import Broken, Destination
from installation import Refused
from partner import Partner, Payment, keys

REASON = "as advised"
# These refusals say what the person must state instead. Any other refusal of advice fails the seed.
ASKED_BY_REFUSALS = {
    "EarlierAttemptsOpen": {"cannot_upload": "the partner has closed its upload"},
    "RowsUnknown": {"rows": "owed"},
}


@contextmanager
def unless_rows_wait(partner: Partner) -> Iterator[None]:
    """Nothing can be decided while the ledger waits, or while hosts refuse the bundle. Each is an item of its own."""
    try:
        yield
    except Refused as refusal:
        if refusal.code != "RowsWait" and not (refusal.code == "Refused" and "Fix the bundle" in str(refusal)):
            raise
        partner.log(str(refusal))


def follow_advice(partner: Partner) -> bool:
    """Returns false if nothing needed a person."""
    done: list[Any] = []
    # One step can end several items, so the list is read again after each.
    while item := next((one for one in partner.items() if identity(one) not in done), None):
        done.append(identity(item))
        partner.log(f"status lists {identity(item)}: {item.get('why') or item.get('finding')}")
        with unless_rows_wait(partner):
            follow_item(partner, item)
    for payment in partner.lacking() if done else []:
        payment.due_on, payment.is_newly_refused = None, False
    return bool(done)


def identity(item: Any) -> tuple[str, str]:
    return item.get("state") or item.get("kind") or item["check"], item.get("answer") or item.get("job") or ""


def follow_item(partner: Partner, item: Any) -> None:
    """Only a job has a recommended request. For other items, this does what the doctor's advice says."""
    bundle = partner.bundle
    match identity(item):
        case "answer_overdue", _:
            for file in partner.files.values():
                if file.answer_on is not None:
                    file.answer_on = 0
        case "answer_needs_person", answer:
            ask_about_answer(partner, answer)
        case _, job if job:
            follow_explanation(partner, job)
        case "disabled_owes" | "needs_attention", _:
            resume(partner)
        case "rows_missed", _:
            decide_owed_rows(partner)
        case "retired_owes", _:
            wind_up(partner)
        case "jobs_lost", _:
            partner.post("/v1/jobs", destination=partner.destination)
        case "rows_without_job", _:
            partner.post("runs")
        case "rows_question", _:
            partner.post("actions/resume", answer="yes", reason=REASON)
        case "rows_held", _:
            complete_ledger(partner)
        case "rows_backlog", _:
            bundle.has_max_rows = False
        case "bundles" | "hosts_disagree" | "unserved", _:
            bundle.has_typo = False
        case "schedule_stuck", _:
            bundle.has_lost_schedule = False
            for schedule in schedules(partner):
                for period in schedule["open_periods"]:
                    if period["cause"] == "no_job":
                        partner.post(f"schedules/{schedule['name']}/send-period", start=period["start"], reason=REASON)
        case "query_changed", _:
            for schedule in schedules(partner):
                if schedule["jobs_with_changed_query"] and not schedule["removed"]:
                    partner.post("actions/resume", schedule=schedule["name"], new_query=True, reason=REASON)
        case _:
            partner.log("the operator waits")


def schedules(partner: Partner) -> list[Any]:
    return [one for one in partner.get("/v1/schedules") if one["destination"] == partner.destination]


def complete_ledger(partner: Partner) -> None:
    # A host ends this wait by itself if it only had to read the answers of a partner that was just resumed.
    partner.waybill.wait_until_idle(4)
    if any(item.get("kind") == "rows_held" for item in partner.items()):
        paid = keys([one for one in partner.payments.values() if one.paid_by])
        partner.log(partner.post("row-skips", key_file="\n".join(paid), reason=REASON)["sentence"])
        partner.log(partner.post("actions/resume", rows_complete=True, reason=REASON)["sentence"])


def wind_up(partner: Partner) -> None:
    """Ends what a retired partner is still owed, as docs/guides/partners/onboarding.md says."""
    for job in partner.get(f"/v1/jobs?destination={partner.destination}&status=Queued")["items"]:
        give_up(partner, job["job"])
    partner.log(partner.post("row-decisions", send=False, reason="paid by hand")["sentence"])
    pay_by_hand(partner)
    for key in sorted({row["delivery_key"] for row in partner.get("owed-rows")["rows"] if row["delivery_key"]}):
        give_up(partner, partner.get(f"/v1/jobs?delivery_key={key}")["items"][0]["job"])


def resume(partner: Partner) -> None:
    partner.post("actions/resume", reason=REASON)
    partner.is_disabled = False


def follow_explanation(partner: Partner, job: str) -> None:
    story = partner.get(f"/v1/jobs/{job}/explanation")
    advised = story.get("recommended") or {}
    action = advised.get("action") or {}
    partner.log(f"the advice is {advised.get('advice')!r}: {advised.get('request') or action}")
    correct_invalid_rows(partner)
    may_give_up = action.get("kind") in ("approve", "replace", "retry", "release_rows", "release_refused_rows")
    if may_give_up and story.get("way_out") and partner.has_faults and partner.random.random() < 0.3:
        give_up(partner, story["way_out"]["job"])
    elif action.get("kind") == "confirm_ledger":
        complete_ledger(partner)
    elif request := advised.get("request"):
        state = (story.get("keyed_rows") or {}).get("owed", {}).get("state")
        send(partner, request, action.get("job", job), state, action.get("choices", []))
    elif action.get("kind") == "approve":
        partner.post(f"/v1/jobs/{action['job']}/approvals", "approver", checksum=action.get("checksum"), reason=REASON)
    elif action.get("kind") == "list_owed_rows":
        decide_owed_rows(partner)
        key = partner.get(f"/v1/jobs/{job}")["delivery_key"]
        if {row["why"] for row in partner.get("owed-rows")["rows"] if row["delivery_key"] == key} == {"unsure"}:
            give_up(partner, job)
    elif action.get("kind") == "explain":
        follow_explanation(partner, action["job"])
    elif (story.get("standing") or {}).get("may_have_left_again"):
        wanted = [one for one in rows_shown_as(partner, "refused") if one in partner.lacking()]
        if wanted:
            partner.log(partner.post("row-releases", keys=keys(wanted), reason=REASON)["sentence"])


def send(partner: Partner, request: Any, job: str, state: str | None, choices: list[str]) -> None:
    """Sends a recommended request as it is, with the fields that it leaves to the person."""
    known = {"reason": REASON, "evidence": "a call", "answer": "yes"}
    # The rows of a broken set can go into the next delivery. Others are given up only if they cannot be sent.
    can_follow = state == "failed" and not partner.is_retired
    known["rows"] = "owed" if can_follow else "written_off"
    if choices and known["rows"] not in choices:
        known["rows"] = choices[0]
    name = partner.get(f"/v1/jobs/{job}").get("file")
    if request["body"].get("outcome") == "completed" and not (partner.folder / name).exists():
        request["body"]["outcome"] = "not_delivered"
    elif request["body"].get("outcome") == "not_delivered":
        partner.remove_refused(name)
    body = request["body"] | {name: known[name] for name in request["asks_for"]}
    reply = post_verb(partner, request["path"], body)
    partner.log(reply["sentence"])
    pay_by_hand(partner)


def post_verb(partner: Destination, path: str, body: dict[str, Any]) -> Any:
    try:
        return partner.post(path, **body)
    except Refused as refusal:
        if refusal.code == "RowsRetried":
            return partner.post(path, **body, confirm=partner.post(path, **body, dry_run=True)["plan_code"])
        if refusal.code not in ASKED_BY_REFUSALS:
            raise
        return partner.post(path, **body | ASKED_BY_REFUSALS[refusal.code])


def give_up(partner: Partner, job: str) -> None:
    reply = post_verb(partner, f"/v1/jobs/{job}/actions/give-up", {"rows": "written_off", "reason": "paid by hand"})
    partner.log(reply["sentence"])
    paid, stated = pay_by_hand(partner), reply["plan"].get("written_off") or {"count": 0, "sums": []}
    # An invalid row has no recorded amount, and then a sum says that it covers fewer rows.
    sums = {Decimal(one["amount"]) for one in stated["sums"] if one["rows"] == len(paid)}
    if stated["count"] != len(paid) or sums - {sum(one.amount for one in paid)}:
        raise Broken(f"sums: {partner.folder.name} has written off {keys(paid)}, and the plan says {stated}")


def pay_by_hand(partner: Partner) -> list[Payment]:
    """Pays the rows that Waybill newly shows as written off, and returns them."""
    paid = [one for one in rows_shown_as(partner, "written_off") if one.paid_by != "hand"]
    for payment in paid:
        if payment.paid_by:
            raise Broken(f"once: {partner.folder.name} writes off {payment.key}, which was paid by {payment.paid_by}")
        payment.paid_by = "hand"
        partner.log(f"the operator pays {payment.key} by hand")
    return paid


def rows_shown_as(partner: Partner, standing: str) -> list[Payment]:
    found = partner.post("row-lookups", keys=[str(key) for key in partner.payments])["rows"]
    return [partner.payments[int(row["key"][0])] for row in found if row["standing"] == standing]


def owed(partner: Partner, *reasons: str) -> list[Payment]:
    rows = partner.get("owed-rows")["rows"]
    return [partner.payments[int(row["key"][0])] for row in rows if row["why"] in reasons and row.get("key")]


def correct_invalid_rows(partner: Partner) -> None:
    for payment in owed(partner, "bad"):
        partner.change_source("UPDATE source.payments SET payee = 'Lukasz', changed_at = now()", payment.key)


def decide_owed_rows(partner: Partner) -> None:
    partner.log(f"these rows are owed: {partner.get('owed-rows')['rows']}")
    correct_invalid_rows(partner)
    partner.post("row-balances")
    if wanted := [one for one in owed(partner, "late", "unsure") if one in partner.lacking()]:
        partner.log(partner.post("row-releases", keys=keys(wanted), reason=REASON)["sentence"])
    partner.log(partner.post("row-decisions", send=False, reason="paid by hand")["sentence"])
    pay_by_hand(partner)


def ask_about_answer(partner: Partner, answer: str) -> None:
    shown = partner.get(f"/v1/answers/{answer}")
    name = shown["name"].removeprefix("answers/")
    if shown["state"] == "unreadable":
        # A restore has lost it. A host fetches it again, unless the partner has removed it together with its file.
        if name in partner.removed_answers:
            partner.post(f"/v1/answers/{answer}/dismissals", reason="that file counts as not delivered")
        return
    file = partner.returns[name] if name in partner.returns else partner.files[name.replace(".txt", ".csv")]
    if file is None:
        partner.post(f"/v1/answers/{answer}/dismissals", reason="it belongs to another system")
        return
    jobs = partner.get(f"/v1/jobs?destination={partner.destination}&search={file.name}")["items"]
    job = next(one["job"] for one in jobs if one["file"] == file.name and one["status"] != "Failed")
    partner.log(partner.post(f"/v1/answers/{answer}/ties", job=job, reason="the bank says so")["sentence"])
