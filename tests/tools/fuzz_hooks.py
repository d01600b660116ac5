"""Gives most of schemathesis's requests a real job, destination and tenant, so that they reach the operation."""

import os
import random
import uuid

import schemathesis

chance = random.Random(1)


@schemathesis.hook
def before_call(context, case, kwargs):
    # It would find its own token in the list, and revoke it.
    if (case.path_parameters or {}).get("id") == os.environ["OWN_TOKEN"]:
        case.path_parameters["id"] = str(uuid.uuid4())
    if chance.random() < 0.25:
        return
    real = {
        "job": chance.choice(os.environ["JOBS"].split(",")),
        "destination": "acme",
        "partner": "acme",
        "Idempotency-Key": str(uuid.uuid4()),
        "If-Match": chance.choice(['"1-Queued"', '"2-Completed"', '"3-Failed"']),
    }
    for part in (case.path_parameters, case.query, case.headers, case.body):
        if hasattr(part, "keys"):
            part.pop("tenant", None)
            part.update({name: value for name, value in real.items() if name in part})
