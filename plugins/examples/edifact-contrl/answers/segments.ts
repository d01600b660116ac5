// Splits an EDIFACT interchange into segments. Only a chunk of the file and one segment are in memory.

import type { Failure } from 'waybill:partner/findings@0.6.0';
import { read } from 'waybill:partner/input@0.6.0';

const CHUNK_BYTES = 1 << 15;
/** No service segment comes near this length. */
const SEGMENT_BYTES = 1 << 16;
/** The service characters of an interchange without UNA. */
const DEFAULT = "UNA:+.? '";

/** A failure's text is shown to the operators: name the place, and do not quote the file. */
export function unreadable(why: string): Failure {
  return { tag: 'other', val: why };
}

export class Segment {
  readonly tag: string;

  /** `elements` are as they stand in the file, with one character for each byte. The first is the tag. */
  constructor(
    readonly at: number,
    private readonly elements: string[],
    private readonly separator: string,
    private readonly release: string | undefined,
  ) {
    this.tag = elements[0];
  }

  text(index: number): string {
    return this.elements[index] ?? '';
  }

  /** The segment without its terminator. */
  whole(): string {
    return this.elements.join(this.separator);
  }

  /** An element that the host compares, without its release characters. */
  word(index: number): string {
    const text = this.text(index);
    if (text === '') throw unreadable(`element ${index} of the ${this.tag} at byte ${this.at} is empty`);
    let [word, released] = ['', false];
    for (const character of text) {
      released = !released && character === this.release;
      if (!released) word += character;
    }
    return word;
  }
}

export function* segments(): Generator<Segment> {
  const head = String.fromCharCode(...read(0n, DEFAULT.length));
  const hasAdvice = head.startsWith('UNA');
  const [, separator, , declared, , terminator] = (hasAdvice ? head : DEFAULT).slice(3);
  const release = declared === ' ' ? undefined : declared;
  let at = hasAdvice ? head.length : 0;
  let [start, elements, element, released] = [at, [] as string[], '', false];
  for (let chunk = read(BigInt(at), CHUNK_BYTES); chunk.length > 0; chunk = read(BigInt(at), CHUNK_BYTES)) {
    for (const character of String.fromCharCode(...chunk)) {
      at += 1;
      if (at - start > SEGMENT_BYTES) throw unreadable(`the segment at byte ${start} has no end`);
      if (released || (character !== separator && character !== terminator)) {
        released = !released && character === release;
        // Line breaks between segments mean nothing.
        if (start === at - 1 && '\r\n '.includes(character)) start = at;
        else element += character;
        continue;
      }
      elements.push(element);
      element = '';
      if (character === terminator) {
        yield new Segment(start, elements, separator, release);
        [start, elements] = [at, []];
      }
    }
  }
  if (start < at) throw unreadable(`the file ends within the segment at byte ${start}`);
}
