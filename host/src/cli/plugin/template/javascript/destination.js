// Names the file and delivers it, followed by the empty done-file that the contract declares.

/** Every attempt must get the same name, so use only values that never change. */
export function finalName(job) {
  const time = job.extra.find(({ name }) => name === 'local-time').value;
  return `inbox/contacts-${time.slice(0, 10).replaceAll('-', '')}-${job.deliveryKey}.@EXTENSION@`;
}

export function deliver(_job, _file, before, auxiliary, _look, send) {
  send.send();
  // A file can already exist here only if the partner has agreed to overwrites.
  if (before.found.tag === 'present') send.publishOver();
  else send.publish();
  for (const name of auxiliary) send.put(name, new Uint8Array());
}
