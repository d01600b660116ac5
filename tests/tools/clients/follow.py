"""Creates a job with the generated client, and prints its events until it has ended. Arguments: URL TOKEN DESTINATION KEY."""

import sys
import time

from waybill_client import AuthenticatedClient
from waybill_client.api.event import event_follow
from waybill_client.api.job import job_create, job_show
from waybill_client.models import CreatedJob, EventBatch, JobCreateBody, TaggedJob


def main(url: str, token: str, destination: str, key: str) -> None:
    client = AuthenticatedClient(base_url=url, token=token)
    body = JobCreateBody(destination=destination, delivery_key=key)
    created = job_create.sync(client=client, body=body, idempotency_key=key)
    if not isinstance(created, CreatedJob):
        sys.exit(f"the job was not created: {created}")

    job, cursor, ended = str(created.job), "start", False
    while not ended:
        time.sleep(0.2)
        batch = event_follow.sync(client=client, job=job, cursor=cursor)
        if not isinstance(batch, EventBatch):
            sys.exit(f"the events were not read: {batch}")
        for event in batch.items:
            print(event.type_)
            ended = ended or event.type_ in ("job.ended", "job.outcome_unknown")
        cursor = batch.next_

    shown = job_show.sync(job, client=client)
    if not isinstance(shown, TaggedJob):
        sys.exit(f"the job was not read: {shown}")
    print(shown.status)


main(*sys.argv[1:])
