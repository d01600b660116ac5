// Reads the partner's answers. Each line is `FILE|ROW|RESULT|REASON`, and the last one is `END`.

import { type FileKind, type Meaning, report } from 'waybill:partner/findings@0.6.0';
import { read, size } from 'waybill:partner/input@0.6.0';

export function meanings(): Meaning[] {
  return [
    { code: 'OK', verdict: 'accepted' },
    { code: 'NO', verdict: 'refused' },
  ];
}

export function readAnswer(): FileKind {
  const decoder = new TextDecoder();
  let text = '';
  for (let at = 0n; at < (size() ?? 0n); at += 65536n) text += decoder.decode(read(at, 65536), { stream: true });
  const lines = text.trimEnd().split('\n');
  if (lines.pop() !== 'END') throw { tag: 'other', val: 'the last line is not END, so the file is incomplete' };
  for (const [index, line] of lines.entries()) {
    const [delivery, row, code, ...reason] = line.split('|');
    // Operators see this message, so say where the error is, but do not quote the file.
    if (reason.length !== 1) throw { tag: 'other', val: `line ${index + 1} does not have four fields` };
    report([{ delivery, subject: { tag: 'row', val: [row] }, code, reason }]);
  }
  return 'answer';
}
