// Names the file and delivers it, followed by the empty done-file that the contract declares.

import type * as host from 'waybill:partner/destination@0.6.0';

export const declare: typeof host.declare = () => {
  return [];
};

/** Called when the bundle is loaded. Throw `{ tag: 'invalid', val: 'why' }` to refuse the settings. */
export const check: typeof host.check = (_job) => {};

/** Every attempt must get the same name, so it is made of what never changes. */
export const finalName: typeof host.finalName = (job) => {
  const time = job.extra.find(({ name }) => name === 'local-time')?.value ?? job.createdAt;
  return `inbox/contacts-${time.slice(0, 10).replaceAll('-', '')}-${job.deliveryKey}.@EXTENSION@`;
};

export const baseline: typeof host.baseline = (_job, name, look) => {
  return { name, found: look.stat(name), extra: [] };
};

export const deliver: typeof host.deliver = (job, file, before, auxiliary, look, send) => {
  send.send();
  // The host gets here with a file present only if the partner agreed to have it overwritten.
  if (before.found.tag === 'present') send.publishOver();
  else send.publish();
  for (const name of auxiliary) send.put(name, new Uint8Array());
  return { listing: baseline(job, file.name, look), auxiliary, extra: [] };
};

export const observe: typeof host.observe = (job, file, _before, _auxiliary, look) => {
  return { listing: baseline(job, file.name, look), extra: [] };
};
