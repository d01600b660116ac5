// Reads CONTRL, the EDIFACT message that says whether an interchange and its messages passed the partner's checks.

import type { FileKind, Meaning } from 'waybill:partner/answers@0.6.0';
import { type Finding, report, type Subject } from 'waybill:partner/findings@0.6.0';
import { type Segment, segments, unreadable } from './segments.ts';

/** The host shortens the reasons of a finding, so further ones would not be shown. */
const MOST_REASONS = 8;

/** The action codes. With 7, the partner accepts everything on the next level that it does not reject. */
export function meanings(): Meaning[] {
  return [
    { code: '4', verdict: 'refused' },
    { code: '7', verdict: 'accepted' },
    { code: '8', verdict: 'received' },
  ];
}

export function readAnswer(): FileKind {
  const found: Finding[] = [];
  let kind: FileKind = 'other';
  /** Our interchange's control reference, once the current message has named it. */
  let delivery: string | undefined;
  const add = (segment: Segment, subject: Subject, action: number) => {
    if (found.length === 1000) report(found.splice(0));
    // The elements after the action code say what is wrong, and where.
    const reason = segment.text(action + 1) ? [segment.whole()] : [];
    found.push({
      delivery,
      subject,
      code: segment.word(action),
      reason,
      place: { tag: 'byte', val: BigInt(segment.at) },
    });
  };
  for (const segment of ofContrlMessages()) {
    const { tag, at } = segment;
    if (tag === 'UNH') {
      [kind, delivery] = ['answer', undefined];
    } else if (tag === 'UCI' && !delivery) {
      delivery = segment.word(1);
      add(segment, { tag: 'file' }, 4);
    } else if (tag === 'UCM' && delivery) {
      add(segment, { tag: 'row', val: [segment.word(1)] }, 3);
    } else if ((tag === 'UCS' || tag === 'UCD') && delivery) {
      const { reason } = found[found.length - 1];
      if (reason.length < MOST_REASONS) reason.push(segment.whole());
    } else if (tag !== 'UNT' || !delivery) {
      // This includes UCF, because we send no groups. A segment that is skipped could hide a rejection.
      throw unreadable(`the segment at byte ${at} is not expected there`);
    }
  }
  report(found);
  return kind;
}

/** Yields the segments of all CONTRL messages, from UNH to UNT, and fails unless the envelopes are whole. */
function* ofContrlMessages(): Generator<Segment> {
  let [inInterchange, isWhole] = [false, false];
  let message: { isContrl: boolean; segments: number } | undefined;
  for (const segment of segments()) {
    const { tag, at } = segment;
    if (tag === 'UNH' && inInterchange && !message) {
      message = { isContrl: segment.text(2).startsWith('CONTRL'), segments: 0 };
    }
    if (message) {
      message.segments += 1;
      if (message.isContrl) yield segment;
      if (tag !== 'UNT') continue;
      if (Number(segment.text(1)) !== message.segments) throw unreadable(`the UNT at byte ${at} has a wrong count`);
      message = undefined;
    } else if (tag === (inInterchange ? 'UNZ' : 'UNB')) {
      inInterchange = !inInterchange;
      isWhole = !inInterchange;
    } else if (!inInterchange || (tag !== 'UNG' && tag !== 'UNE')) {
      throw unreadable(`the segment at byte ${at} is outside a message`);
    }
  }
  if (!isWhole) throw unreadable('the file does not end with UNZ, so it is incomplete');
}
