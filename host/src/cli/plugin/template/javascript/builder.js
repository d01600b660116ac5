// Builds the partner's file: a header, a line for each row, and a trailer that counts them.

import { setting, TextFile } from './waybill.js';

export function declare() {
  return [{ name: 'sender', kind: { tag: 'text' }, required: true }];
}

export function build(job, output) {
  const file = new TextFile(job, output);
  file.write(line('HEADER', setting(job, 'sender'), job.deliveryKey));
  for (const row of file.rows('contacts')) {
    // A null fails the build, unless a second argument gives the value to use for it.
    const newsletter = row.boolean('newsletter', false) ? 'Y' : 'N';
    file.writeRow(row, line(row.integer('number'), row.text('name'), row.text('city'), newsletter));
  }
  file.write(line('TRAILER', file.count));
  return file.finish();
}

function line(...fields) {
  return `${fields.map((field) => String(field).replaceAll(/[|\r\n]/g, ' ')).join('|')}\n`;
}
