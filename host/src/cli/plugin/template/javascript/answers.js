// Reads the partner's answers. Each line is `FILE|ROW|RESULT|REASON`, and the last one is `END`.

import { report } from 'waybill:partner/findings@0.6.0';
import { read } from 'waybill:partner/input@0.6.0';

/** Yields each line with its offset. A character stands for one byte, and only a chunk of the file is in memory. */
function* lines() {
  let [at, rest] = [0, ''];
  for (let chunk = read(0n, 1 << 15); chunk.length > 0; chunk = read(BigInt(at + rest.length), 1 << 15)) {
    const whole = (rest + String.fromCharCode(...chunk)).split('\n');
    rest = whole.pop();
    for (const line of whole) {
      yield [at, line];
      at += line.length + 1;
    }
  }
  yield [at, rest];
}

export function declare() {
  return [];
}

export function meanings() {
  return [
    { code: 'OK', verdict: 'accepted' },
    { code: 'NO', verdict: 'refused' },
  ];
}

export function readAnswer() {
  const found = [];
  for (let [at, line] of lines()) {
    if (line.trim() === 'END') {
      report(found);
      return 'answer';
    }
    const spans = line.split('|').map(({ length }) => {
      at += length + 1;
      return { at: BigInt(at - length - 1), length };
    });
    // A failure's text is shown to the operators: name the place, and do not quote the file.
    if (spans.length !== 4) throw { tag: 'other', val: `the line at byte ${spans[0].at} does not have four fields` };
    const [delivery, row, code, reason] = spans;
    found.push({ delivery, subject: { tag: 'row', val: [row] }, code, reason: [reason], escaping: 'plain' });
    if (found.length === 1000) report(found.splice(0));
  }
  throw { tag: 'other', val: 'the last line is not END, so the file is incomplete' };
}
