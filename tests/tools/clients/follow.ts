// Creates a job with the generated types, and prints its events until it has ended.
import createClient from 'openapi-fetch';
import type { paths } from './waybill.js';

export async function follow(url: string, token: string, destination: string, key: string): Promise<void> {
  const client = createClient<paths>({ baseUrl: url, headers: { Authorization: `Bearer ${token}` } });
  const created = await client.POST('/v1/jobs', {
    params: { header: { 'Idempotency-Key': key } },
    body: { destination, delivery_key: key },
  });
  if (created.error) throw new Error(created.error.detail);

  const job = created.data.job;
  let cursor = 'start';
  for (let ended = false; !ended;) {
    await new Promise((resolve) => setTimeout(resolve, 200));
    const batch = await client.GET('/v1/events', { params: { query: { job, cursor } } });
    if (batch.error) throw new Error(batch.error.detail);
    if (typeof batch.data === 'string') throw new Error('a stream came, which needs the header Accept');
    for (const event of batch.data.items) {
      console.log(event.type);
      ended ||= event.type === 'job.ended' || event.type === 'job.outcome_unknown';
    }
    cursor = batch.data.next;
  }

  const shown = await client.GET('/v1/jobs/{job}', { params: { path: { job } } });
  if (shown.error) throw new Error(shown.error.detail);
  console.log(shown.data.status);
}
