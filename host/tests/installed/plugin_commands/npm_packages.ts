// What the builder of the tests does for certain keys. `npm_packages.rs` adds this module to a new bundle.

import type { File } from 'waybill:partner/builder@0.6.0';
import { gunzipSync, gzipSync, strFromU8, strToU8 } from 'fflate';
import Papa from 'papaparse';

export function probe(key: string, output: File): boolean {
  if (key === 'locale') output.write(strToU8((1234.5).toLocaleString('de-DE')));
  if (key !== 'probe') return false;
  console.log('printed', { rows: 2n });
  const table = Papa.unparse([['Groß; Söhne', 'Köln 5'.replace(/\P{L}/gu, '')]], { delimiter: ';' });
  const packed = Buffer.from(gzipSync(strToU8(table))).toString('base64');
  const random = [Math.random(), crypto.randomUUID(), crypto.getRandomValues(new Uint32Array(16384)).slice(-4)];
  const lines = [new Date().toISOString(), strFromU8(gunzipSync(Buffer.from(packed, 'base64'))), ...random];
  output.write(strToU8(lines.join('\n')));
  return true;
}
