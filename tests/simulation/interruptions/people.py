"""A script that trusts `delivery.state`, an approver, and an operator who does what Waybill recommends."""

from typing import Any

from destination import Broken
from installation import Refused
from people import REASON, identity, post_verb

from .importer import Importer

# A job can move on between the advice and the request, because the host keeps checking and sending.
MOVED_ON = ("AlreadySettled", "AlreadyReconciled", "TooLate", "AlreadyEnded")


def create_job(importer: Importer, day: int) -> None:
    key = importer.keys[day] = f"{importer.keys[day]}x" if day in importer.keys else f"{importer.folder.name}-{day}"
    scope = {} if importer.has_ledger else {"day": str(day)}
    importer.post("/v1/jobs", destination=importer.destination, delivery_key=key, scope=scope)


def run_script(importer: Importer) -> None:
    """Sends a day's records under a new key if the manual allows that, and keeps anyone from retrying the old one."""
    for day, key in list(importer.keys.items()) * (not importer.has_ledger):
        job = importer.get(f"/v1/jobs/{jobs_of(importer, key)[-1]['job']}")
        if job["delivery"]["state"] == "not_delivered":
            importer.log(f"the script sends {key} again")
            if any(item.get("delivery_key") == key for item in importer.items()):
                give_up(importer, jobs_of(importer, key)[0]["job"])
            create_job(importer, day)
        elif job["delivery"]["state"] == "partial" and key in importer.closed and "purged" in (job.get("alert") or ""):
            # The purge has removed the proof that a failed file of this set did not arrive.
            hand_over(importer, key)


def state_of(importer: Importer, key: str) -> Any:
    """A script remembers the id of the job that it has created, which is the oldest of its key."""
    return importer.get(f"/v1/jobs/{jobs_of(importer, key)[-1]['job']}")["delivery"]["state"]


def jobs_of(importer: Importer, key: str) -> Any:
    return importer.get(f"/v1/jobs?delivery_key={key}")["items"]


def cancel(importer: Importer, day: int) -> None:
    job = jobs_of(importer, importer.keys[day])[0]["job"]
    importer.closed.add(importer.keys[day])
    try:
        importer.log(importer.post(f"/v1/jobs/{job}/cancellations", reason="a second thought")["sentence"])
    except Refused as refusal:
        if refusal.code not in MOVED_ON:
            raise
        importer.log(str(refusal))


def follow_advice(importer: Importer) -> bool:
    """Returns false if nothing needed a person."""
    done: list[Any] = []
    while item := next((one for one in importer.items() if identity(one) not in done), None):
        done.append(identity(item))
        importer.log(f"status lists {identity(item)}: {item.get('why') or item.get('finding')}")
        try:
            if job := item.get("job"):
                follow_explanation(importer, job)
            elif item.get("kind") == "needs_attention":
                importer.post("actions/resume", reason=REASON)
        except Refused as refusal:
            if refusal.code not in MOVED_ON:
                raise
            importer.log(str(refusal))
    return bool(done)


def follow_explanation(importer: Importer, job: str) -> None:
    story = importer.get(f"/v1/jobs/{job}/explanation")
    advised = story.get("recommended") or {}
    action, request = advised.get("action") or {}, advised.get("request")
    importer.log(f"the advice is {advised.get('advice')!r}: {request or action}")
    disagrees = importer.has_faults and importer.random.random() < 0.35
    match action.get("kind"):
        case "approve" if disagrees:
            refusal = importer.post(f"/v1/jobs/{action['job']}/actions/give-up", "approver", reason="it looks wrong")
            importer.log(refusal["sentence"])
        case "approve":
            importer.post(f"/v1/jobs/{action['job']}/approvals", "approver", checksum=action["checksum"], reason=REASON)
        case "replace" | "retry" if disagrees and story.get("way_out"):
            give_up(importer, story["way_out"]["job"])
        case "give_up" | "dismiss" | "release_turn":
            give_up(importer, action["job"])
        case "explain":
            follow_explanation(importer, action["job"])
        case _ if request:
            send(importer, request, action.get("job", job))


def send(importer: Importer, request: Any, job: str) -> None:
    if "outcome" in request["body"]:
        has_file = (importer.folder / importer.get(f"/v1/jobs/{job}")["file"]).exists()
        request["body"]["outcome"] = "completed" if has_file else "not_delivered"
    known = {"reason": REASON, "evidence": "a call"}
    body = request["body"] | {name: known[name] for name in request["asks_for"]}
    importer.log(post_verb(importer, request["path"], body)["sentence"])


def give_up(importer: Importer, job: str) -> None:
    """The operator asks the partner what they do with the files of an incomplete set, if the plan names any."""
    path, key = f"/v1/jobs/{job}/actions/give-up", importer.get(f"/v1/jobs/{job}")["delivery_key"].split("/")[0]
    terms = {"rows": "owed"} if importer.has_ledger else {}
    # A complete set is given up only to decide about rows that it has left out.
    is_complete = state_of(importer, key) == "delivered"
    named = importer.post(path, **terms, dry_run=True)["plan"].get("delivered_files", [])
    if importer.has_ledger and importer.awaits_manifest and named:
        terms["rows"] = "all_owed"
    importer.log(importer.post(path, **terms, reason=REASON)["sentence"])
    importer.closed.add(key)
    importer.work()
    arrived = [file.name for file in importer.files() if file.name.rpartition("-")[0] == key]
    if named != arrived and not (is_complete and f"{key}-manifest.csv" in arrived):
        raise Broken(f"advice: {importer.folder.name} has {arrived} of {key}, and the plan names {named}")
    if not importer.has_ledger and state_of(importer, key) == "partial":
        hand_over(importer, key)


def hand_over(importer: Importer, key: str) -> None:
    """Without a ledger, nothing can send the rest of a set that may have begun to arrive, so the operator hands it over."""
    for day in [day for day, sent_as in importer.keys.items() if sent_as == key]:
        importer.imported |= dict.fromkeys(importer.days[day], 1)
