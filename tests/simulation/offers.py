"""Tries the commands that Waybill offers, and compares the lists of each state with the charts."""

import re
import shlex
from random import Random
from typing import Any

from destination import Broken
from installation import Installation, Refused
from partner import Partner

STATES = (
    *("disputed,refused", "failed", "overdue", "outcome_unknown", "incomplete", "needs_approval", "sending", "waiting"),
    *("delivered", "closed"),
)
# Besides those that need attention, the steps of this many of a destination's newest jobs are tried.
NEWEST_JOBS = 2
# These are only planned, because a resumption has a host check the server, and the copy of the database has no host.
RESUMPTIONS = ("enable_destination", "resume_destination", "confirm_ledger")
# A person repeats a command with these options if its refusal asks for them.
ASKED_BY_REFUSALS = {"EarlierAttemptsOpen": ["--cannot-upload", "the partner has closed its upload"]}


def try_offers(waybill: Installation, partners: list[Partner], random: Random) -> None:
    """Asks for the plan of every offered verb, and runs one command on a copy of the database."""
    commands = [(partner, command) for partner in partners for command in planned_commands(partner)]
    # Most jobs are delivered, so each kind of command gets the same chance.
    kinds = sorted({command.split()[2] for _, command in commands})
    if kinds:
        kind = random.choice(kinds)
        partner, command = random.choice([one for one in commands if one[1].split()[2] == kind])
        chosen = re.sub(r"'(\S+\|\S+)'", lambda choices: random.choice(choices[1].split("|")), command)
        chosen = chosen.replace("WHY", "offered").replace("WHERE", "mail").replace("YOU", "operator")
        partner.log(f"on a copy of the database: {chosen}")
        run_on_copy(waybill, shlex.split(chosen)[1:])


def planned_commands(partner: Partner) -> list[str]:
    newest = partner.get(f"/v1/jobs?destination={partner.destination}&limit={NEWEST_JOBS}")["items"]
    commands = []
    for job in sorted({one["job"] for one in partner.items() + newest if one.get("job")}):
        story = partner.get(f"/v1/jobs/{job}/explanation")
        steps = [step for step in story["next"] if step["condition"] != "previous_step_done"]
        for step in steps:
            if "/jobs/" in step.get("verb", {}).get("path", ""):
                ask_for_plans(partner, step["verb"], step["action"])
                commands.append(step["command"])
            elif step.get("action", {}).get("kind") in RESUMPTIONS:
                ask_for_plans(partner, step["verb"], step["action"])
        if way_out := story.get("way_out"):
            ask_for_plans(partner, {"path": f"/v1/jobs/{way_out['job']}/actions/give-up", "body": {}}, way_out)
            commands.append(story["dismissal"])
    return commands


def ask_for_plans(partner: Partner, verb: Any, action: Any) -> None:
    for rows in [{"rows": choice} for choice in action.get("choices", [])] or [{}]:
        try:
            partner.post(verb["path"], **verb["body"], **rows, dry_run=True)
        except Refused as refusal:
            raise Broken(f"offers: {partner.folder.name} offers a step that is refused: {refusal}") from refusal


def run_on_copy(waybill: Installation, words: list[str]) -> None:
    with waybill.copy() as run:
        result = run(*words)
        if result.get("outcome") == "RowsRetried":
            result = run(*words, "--confirm", run(*words, "--dry-run")["plan_code"])
        elif options := ASKED_BY_REFUSALS.get(result.get("outcome", "")):
            result = run(*words, *options)
    if result["exit_code"]:
        raise Broken(f"offers: `waybill {shlex.join(words)}` was offered, and is refused: {result}")


def check_states(waybill: Installation, tenant: str) -> None:
    """Each job is found under exactly one state, and the charts count as many as the lists have."""

    def jobs(search: str) -> list[str]:
        return [one["job"] for one in waybill.request(tenant, "GET", f"/v1/jobs?limit=500&search={search}")["items"]]

    found = {state: jobs(f"is:{state}") for state in STATES}
    if sorted(job for some in found.values() for job in some) != sorted(jobs("")):
        raise Broken(f"states: the searches by state find {found}, and the list has {jobs('')}")
    counted = {state.split(",")[0]: len(some) for state, some in found.items() if some and state not in STATES[-2:]}
    if counted != (charted := waybill.request(tenant, "GET", "/v1/statistics")["open_states"]):
        raise Broken(f"states: the lists have {counted}, and the charts have {charted}")
