// Creates an upload at the partner's API, sends the file, and commits it. The routes are in partner.toml.

/** Every attempt must get the same name, so use only values that never change. */
export function finalName(job) {
  return `contacts-${job.deliveryKey}.csv`;
}

export function deliver(_job, file, _before, _auxiliary, _look, send) {
  const val = new TextEncoder().encode(JSON.stringify({ feed: 'contacts', bytes: Number(file.bytes) }));
  const contentType = 'application/json';
  const created = accepted(send.stage('create', { arguments: [], contentType, body: [{ tag: 'literal', val }] }));
  const location = created.headers.find(({ name }) => name === 'location');
  const id = location?.value.split('/').pop();
  if (!id) throw { tag: 'other', val: 'the reply names no upload' };

  const upload = [{ name: 'id', value: id }];
  accepted(send.stage('upload', { arguments: upload, contentType: 'text/csv', body: [{ tag: 'file' }] }));
  // Only this request makes the partner act. The host decides what its reply proves.
  accepted(send.commit({ arguments: upload, body: [] }));
}

function accepted(reply) {
  if (reply.accepted) return reply;
  throw { tag: 'other', val: `the API answered ${reply.status}` };
}
