// Uses the library as its job's key says. `library.rs` adds this module to a new bundle, and `library.py` does the same in Python.

import type { Built, File, Job } from 'waybill:partner/builder@0.6.0';
import { Decimal, type Row, rows, setting, TextFile } from './waybill.js';

const MISTAKES: Record<string, (row: Row, file: TextFile) => unknown> = {
  null: (row) => row.text('name'),
  misspelt: (row) => row.text('nmae'),
  float: (row) => row.decimal('ratio'),
  digits: (row) => row.decimal('amount').toFixed(1),
  empty: (row, file) => file.writeRow(row, ''),
  operator: (row) => Number(row.decimal('amount')),
  inexact: (row) => row.float('id'),
  negative: (row) => row.decimal('amount').times(1000).toFixed(-1),
  cut: (row, file) => file.writeRow(row, row.text('name', '-').slice(0, 6)),
  encoding: () => {},
  skipped: () => {},
};

const ENCODED = {
  'ISO-8859-1': 'ë\u0080',
  'iso-8859-2': 'Ł',
  'iso-8859-9': 'ğ',
  'iso-8859-15': '€',
  'windows-1252': 'a€b',
  cp437: '¥',
  cp850: 'ø',
};

function writeEncodings(job: Job, output: File): Built {
  for (const [encoding, text] of Object.entries(ENCODED)) {
    const file = new TextFile(job, output, encoding);
    file.write(text);
    file.finish();
  }
  return { rows: 0n };
}

export function useLibrary(job: Job, output: File): Built {
  if (job.deliveryKey === 'library-encodings') return writeEncodings(job, output);
  const file = new TextFile(job, output, job.deliveryKey === 'library-encoding' ? 'ascii' : 'utf-8');
  const mistake = MISTAKES[job.deliveryKey.replace('library-', '')];
  // These are more queries than may be open at a time.
  for (let turn = 0; turn < 40; turn += 1) Array.from(rows(job, 'contacts'));
  let total = new Decimal(0);
  for (const row of [...file.rows('contacts')].reverse()) {
    if (mistake) {
      mistake(row, file);
      if (row.index === 1) continue;
    }
    const amount = row.decimal('amount');
    total = total.plus(amount.times(3)).minus('0.01');
    const numbers = [row.integer('id'), amount.toFixed(3), amount.toUnits(2), amount.round(1), row.float('ratio', 0.5)];
    file.writeRow(row, `${numbers.join('|')}|${amount.compare(0)}|${row.boolean('active', false) ? 'Y' : 'N'}|`);
    file.writeRow(row, row.bytes('raw', new Uint8Array([45])));
    file.writeRow(row, `|${row.text('name', null) ?? 'nobody'}\n`);
  }
  file.write(`${file.count}|${total}|${setting(job, 'sender')}|${setting(job, 'unset', 'none')}\n`);
  return file.finish();
}
