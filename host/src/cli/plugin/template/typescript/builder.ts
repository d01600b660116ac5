// Builds the partner's file: a header, a line for each row, and a trailer that counts them.

import type { Built, Declaration, File, Job } from 'waybill:partner/builder@0.6.0';
import { open } from 'waybill:partner/source@0.6.0';

export function declare(): Declaration[] {
  return [{ name: 'sender', kind: { tag: 'text' }, required: true }];
}

export function build(job: Job, output: File): Built {
  const encoder = new TextEncoder();
  const plain = (field: unknown) => String(field).replaceAll(/[|\r\n]/g, ' ');
  const line = (...fields: unknown[]) => output.write(encoder.encode(`${fields.map(plain).join('|')}\n`));

  line('HEADER', job.settings.find(({ name }) => name === 'sender')?.value, job.deliveryKey);
  const rows = open('contacts', job.scope);
  const places = ['number', 'name', 'city', 'newsletter'].map((wanted) => {
    const place = rows.columns().findIndex(({ name }) => name === wanted);
    if (place < 0) throw { tag: 'invalid', val: `the query has no column ${wanted}` };
    return place;
  });
  let count = 0n;
  for (let batch = rows.next(500); batch.length > 0; batch = rows.next(500)) {
    for (const row of batch) {
      const [number, name, city, newsletter] = places.map((place) => row[place]);
      count += 1n;
      if (number.tag === 'null' || name.tag === 'null' || city.tag === 'null') {
        // Operators see this message, so say where the error is, but do not quote the row.
        throw { tag: 'other', val: `row ${count} lacks a number, a name or a city` };
      }
      line(number.val, name.val, city.val, newsletter.tag === 'boolean' && newsletter.val ? 'Y' : 'N');
    }
  }
  line('TRAILER', count);
  return { rows: count };
}
