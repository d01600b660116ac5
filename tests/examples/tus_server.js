// A tus server on loopback, at the port in its argument. It stores uploads in `files`, and appends the name and the id of each
// complete one to `finished`. The reply to the last chunk of `lost.csv` is lost, and the import of `failed.csv` fails.

import { appendFileSync } from 'node:fs';
import { FileStore } from '@tus/file-store';
import { Server } from '@tus/server';

const listening = new Server({
  path: '/files',
  datastore: new FileStore({ directory: 'files' }),
  onUploadFinish(_request, upload) {
    if (upload.metadata.filename === 'failed.csv') throw new Error('the database is down');
    appendFileSync('finished', `${upload.metadata.filename} ${upload.id}\n`);
    if (upload.metadata.filename === 'lost.csv') listening.closeAllConnections();
    return {};
  },
}).listen({ host: '127.0.0.1', port: Number(process.argv[2]) });
