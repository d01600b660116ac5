// Waybill's library for builders in JavaScript and TypeScript: rows by column name, exact decimals, and a text file that
// counts its rows. `waybill plugin new` wrote this copy. Commit it; to update it, take the file from a new bundle.
// Library version: 0.7.0

import { open } from 'waybill:partner/source@0.6.0';

/** @typedef {{ name: string, value: string }} Setting */
/** @typedef {{ tag: 'invalid' | 'other', val: string }} Failure */
/** @typedef {{ text: string, cells: ArrayLike<number>, bytes?: Uint8Array }} Batch */

/** The kinds of values, as the host numbers them in a batch. */
const [NULL, BOOLEAN, INTEGER, FLOAT, TEXT, BYTES] = [0, 1, 2, 3, 4, 5];
/** Stands for the position of a name that several columns have. */
const AMBIGUOUS = -1;
/** Text is collected up to this length, because each call of the host takes time. */
const CHUNK_LENGTH = 64 * 1024;
const DECIMAL = /^([+-]?\d+)(?:\.(\d+))?$/;
const NOT_ASCII = /[\x80-\uffff]/g;

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * Returns a failure to throw. Operators see the message, so it must not contain personal data.
 * @param {string} message
 * @returns {Failure}
 */
export function failure(message) {
  return { tag: 'other', val: message };
}

/**
 * Returns the value of a setting. If it is not set, the build fails, unless you give `ifMissing`.
 * @template [T=never]
 * @param {{ settings: Setting[] }} job
 * @param {string} name
 * @param {T} [ifMissing]
 * @returns {string | T}
 */
export function setting(job, name, ifMissing) {
  const value = job.settings.find((one) => one.name === name)?.value ?? ifMissing;
  if (value === undefined) throw { tag: 'invalid', val: `the setting "${name}" is missing` };
  return value;
}

/**
 * Reads the rows of a query, in its order. The job's scope supplies the parameters, unless you give others.
 * Use this for lookups and for files that a package writes. For the rows of a text file, use `TextFile.rows`.
 * @param {{ scope: Setting[] }} job
 * @param {string} query
 * @param {Setting[]} [parameters]
 * @returns {Generator<Row, void>}
 */
export function* rows(job, query, parameters = job.scope) {
  const result = open(query, parameters);
  const columns = result.columns();
  /** @type {Map<string, number>} */
  const positions = new Map();
  for (const [position, { name }] of columns.entries()) positions.set(name, positions.has(name) ? AMBIGUOUS : position);
  let index = 0;
  try {
    for (;;) {
      /** @type {Batch} */
      const batch = result.nextBatch();
      if (batch.cells.length === 0) return;
      // The host gives offsets in UTF-8. They fit the string itself only if it is all ASCII.
      if (batch.cells[batch.cells.length - 1] >>> 3 !== batch.text.length) batch.bytes = encoder.encode(batch.text);
      for (let first = 0; first < batch.cells.length; first += columns.length) {
        yield new Row(query, index++, positions, batch, first);
      }
    }
  } finally {
    // The host allows only a few open queries at a time.
    result[Symbol.dispose]();
  }
}

/**
 * One row of a query. Each method reads a column by its name, and fails the build if the value does not have that type.
 * A null also fails it, unless you give `ifNull`, as in `row.text('city', '')` or `row.decimal('fee', null)`.
 */
export class Row {
  #positions;
  #batch;
  #first;

  /**
   * Only `rows` creates rows.
   * @param {string} query
   * @param {number} index
   * @param {Map<string, number>} positions
   * @param {Batch} batch
   * @param {number} first The position of the row's first cell in the batch.
   */
  constructor(query, index, positions, batch, first) {
    this.query = query;
    /** The row's position in its query, from 0, as `output.labelRows` counts it. */
    this.index = index;
    this.#positions = positions;
    this.#batch = batch;
    this.#first = first;
  }

  /**
   * Reads a value of any type as text. Numbers have no exponent, and bytes are in hex.
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {string | T}
   */
  text(column, ifNull) {
    return this.#read(column, ifNull, 'text', (text) => text);
  }

  /**
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {bigint | T}
   */
  integer(column, ifNull) {
    return this.#read(column, ifNull, 'a whole number', (text, kind) =>
      kind === INTEGER || (kind === TEXT && /^-?\d+$/.test(text)) ? BigInt(text) : undefined,
    );
  }

  /**
   * Reads an exact number. A floating-point column is refused, because its values are already rounded.
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {Decimal | T}
   */
  decimal(column, ifNull) {
    return this.#read(column, ifNull, 'an exact number; cast it to a decimal type in the query', (text, kind) =>
      (kind === INTEGER || kind === TEXT) && DECIMAL.test(text) ? new Decimal(text) : undefined,
    );
  }

  /**
   * Reads a floating-point number, or an integer that fits one exactly. Use `decimal` for amounts.
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {number | T}
   */
  float(column, ifNull) {
    return this.#read(column, ifNull, 'a floating-point number, or an integer that fits one exactly', (text, kind) =>
      kind === FLOAT || (kind === INTEGER && BigInt(Number(text)) === BigInt(text)) ? Number(text) : undefined,
    );
  }

  /**
   * Reads a boolean, or the integers 0 and 1, which MySQL has in its place.
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {boolean | T}
   */
  boolean(column, ifNull) {
    return this.#read(column, ifNull, 'a boolean', (text, kind) =>
      kind === BOOLEAN || (kind === INTEGER && /^[01]$/.test(text)) ? text === 'true' || text === '1' : undefined,
    );
  }

  /**
   * @template [T=never]
   * @param {string} column
   * @param {T} [ifNull]
   * @returns {Uint8Array | T}
   */
  bytes(column, ifNull) {
    return this.#read(column, ifNull, 'binary', (text, kind) =>
      kind === BYTES ? Uint8Array.from(text.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16)) : undefined,
    );
  }

  /**
   * Returns a failure to throw, which says which row is meant. Operators see the message, so do not quote the row.
   * @param {string} message
   */
  failure(message) {
    return failure(`row ${this.index + 1} of ${this.query}: ${message}`);
  }

  /**
   * @template Value, T
   * @param {string} column
   * @param {T | undefined} ifNull
   * @param {string} expected
   * @param {(text: string, kind: number) => Value | undefined} convert
   * @returns {Value | T}
   */
  #read(column, ifNull, expected, convert) {
    const position = this.#positions.get(column);
    if (position === undefined) {
      const names = [...this.#positions.keys()].join(', ');
      throw { tag: 'invalid', val: `the query ${this.query} has no column "${column}"; it has ${names}` };
    }
    if (position === AMBIGUOUS) {
      throw { tag: 'invalid', val: `the query returns several columns named "${column}"; rename the others with AS` };
    }
    const { text, cells, bytes } = this.#batch;
    const cell = this.#first + position;
    const kind = cells[cell] & 7;
    if (kind === NULL) {
      if (ifNull === undefined) throw this.failure(`"${column}" is null, and the builder gives no value for that case`);
      return ifNull;
    }
    const start = cell === 0 ? 0 : cells[cell - 1] >>> 3;
    const end = cells[cell] >>> 3;
    const value = convert(bytes ? decoder.decode(bytes.subarray(start, end)) : text.slice(start, end), kind);
    if (value === undefined) throw this.failure(`"${column}" is not ${expected}`);
    return value;
  }
}

/** An exact decimal number of any size. Only `round` ever drops a digit. */
export class Decimal {
  /** The number without its decimal point. */
  #units;
  #places;

  /** @param {Decimal | string | bigint | number} value Write a fraction as text, such as '0.19'. */
  constructor(value) {
    const parts = typeof value === 'number' && !Number.isSafeInteger(value) ? null : DECIMAL.exec(String(value));
    if (!parts) throw new TypeError("a Decimal needs a whole number, or text such as '12.50'");
    const [, whole, fraction = ''] = parts;
    this.#units = BigInt(whole + fraction);
    this.#places = fraction.length;
  }

  /** @param {Decimal | string | bigint | number} other */
  plus(other) {
    const that = Decimal.#from(other);
    const places = Math.max(this.#places, that.#places);
    return Decimal.#of(this.toUnits(places) + that.toUnits(places), places);
  }

  /** @param {Decimal | string | bigint | number} other */
  minus(other) {
    return this.plus(Decimal.#from(other).times(-1));
  }

  /** @param {Decimal | string | bigint | number} other */
  times(other) {
    const that = Decimal.#from(other);
    return Decimal.#of(this.#units * that.#units, this.#places + that.#places);
  }

  /**
   * Returns -1, 0 or 1 if this number is less than, equal to or greater than the other.
   * @param {Decimal | string | bigint | number} other
   */
  compare(other) {
    return Math.sign(Number(this.minus(other).#units));
  }

  /**
   * Rounds to this many decimal places. A half is rounded away from zero.
   * @param {number} places
   */
  round(places) {
    places = Decimal.#checked(places);
    if (places >= this.#places) return Decimal.#of(this.toUnits(places), places);
    const divisor = 10n ** BigInt(this.#places - places);
    return Decimal.#of((this.#units + (this.#units < 0n ? -divisor : divisor) / 2n) / divisor, places);
  }

  /**
   * Returns the number in minor units: `toUnits(2)` of 12.5 is 1250n. It fails if a digit would be lost.
   * @param {number} places
   * @returns {bigint}
   */
  toUnits(places) {
    const factor = 10n ** BigInt(Math.abs(places - this.#places));
    if (places >= this.#places) return this.#units * factor;
    if (this.#units % factor !== 0n) throw failure(`a number has more than ${places} decimal places; round it first`);
    return this.#units / factor;
  }

  /**
   * Returns text with exactly this many decimal places. It fails if a digit would be lost.
   * @param {number} places
   * @returns {string}
   */
  toFixed(places) {
    places = Decimal.#checked(places);
    const units = this.toUnits(places);
    const digits = String(units < 0n ? -units : units).padStart(places + 1, '0');
    const unsigned = places > 0 ? `${digits.slice(0, -places)}.${digits.slice(-places)}` : digits;
    return units < 0n ? `-${unsigned}` : unsigned;
  }

  toString() {
    return this.toFixed(this.#places);
  }

  toJSON() {
    return this.toString();
  }

  /** Without this, `a + b` would join two texts, and `a < b` would compare them. */
  valueOf() {
    throw new TypeError('operators do not work on a Decimal: use plus, minus, times, compare or toString');
  }

  /** @param {Decimal | string | bigint | number} value */
  static #from(value) {
    return value instanceof Decimal ? value : new Decimal(value);
  }

  /**
   * Returns the places as a number, because a setting supplies them as text.
   * @param {number} places
   */
  static #checked(places) {
    if (places < 0) throw new RangeError('the number of decimal places must not be negative');
    return Number(places);
  }

  /**
   * @param {bigint} units
   * @param {number} places
   */
  static #of(units, places) {
    const decimal = new Decimal(0);
    decimal.#units = units;
    decimal.#places = places;
    return decimal;
  }
}

/** The characters of the bytes from 128 to 255, in two encodings that `TextDecoder` lacks. */
const CP437 =
  'ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u00a0';
const CP850 =
  'ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐└┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u00ad±‗¾¶§÷¸°¨·¹³²■\u00a0';

/**
 * Returns the characters of the bytes from 128 on, in a single-byte encoding. An unused byte has U+FFFD.
 * @param {string} name
 * @returns {string}
 */
function upperHalf(name) {
  const bytes = Uint8Array.from({ length: 128 }, (_, index) => 128 + index);
  const latin1 = String.fromCharCode(...bytes);
  /** @param {string} label */
  const decoded = (label) => new TextDecoder(label).decode(bytes);
  // `TextDecoder` takes these three for Windows encodings, which have more characters.
  if (/^(us-)?ascii$/.test(name)) return '';
  if (/^(iso-8859-1|latin-?1)$/.test(name)) return latin1;
  if (name === 'iso-8859-9') return latin1.slice(0, 32) + decoded('windows-1254').slice(32);
  // It also fills the unused bytes of a Windows encoding with control characters.
  if (/^(windows-|cp)125[0-8]$/.test(name)) return decoded(name).replace(/[\x80-\x9f]/g, '\ufffd');
  if (/^(iso-8859-([2-8]|1[03-6])|koi8-r|cp866)$/.test(name)) return decoded(name);
  if (name === 'cp437') return CP437;
  if (name === 'cp850') return CP850;
  const known =
    'utf-8, us-ascii, iso-8859-1 to -10 and -13 to -16, windows-1250 to -1258, cp437, cp850, cp866 and koi8-r';
  throw { tag: 'invalid', val: `a TextFile cannot write the encoding "${name}"; it writes ${known}` };
}

/**
 * Returns two functions. `fits` says whether the encoding has all characters of a text, and `encode` takes such a text.
 * @param {string} name
 * @returns {{ fits(text: string): boolean, encode(text: string): Uint8Array }}
 */
function encodingOf(name) {
  if (/^utf-?8$/.test(name)) {
    // `slice` can cut a character such as an emoji in two, and `TextEncoder` would write U+FFFD for the half.
    return { fits: (text) => /** @type {any} */ (text).isWellFormed(), encode: (text) => encoder.encode(text) };
  }
  const byteOf = new Map([...upperHalf(name)].map((character, index) => [character, 128 + index]));
  byteOf.delete('\ufffd');
  const missing = new RegExp(`[^\\x00-\\x7f${[...byteOf.keys()].join('')}]`);
  return {
    fits: (text) => !missing.test(text),
    encode(text) {
      // The engine's encoder is much faster than a loop, so it writes the ASCII and leaves a byte for each other character.
      const bytes = encoder.encode(text.replace(NOT_ASCII, ' '));
      for (const found of text.matchAll(NOT_ASCII)) bytes[found.index] = /** @type {number} */ (byteOf.get(found[0]));
      return bytes;
    },
  };
}

/**
 * The partner's file. It adds no line breaks, and fails at a character that its encoding lacks.
 * Write everything through this class, and end `build` with `return file.finish()`.
 */
export class TextFile {
  #job;
  #output;
  #encodingName;
  #encoding;
  #waiting = '';
  #count = 0;
  #isFinished = false;
  /** @type {WeakSet<Row>} */
  #written = new WeakSet();
  /** @type {Set<Row>} */
  #unwritten = new Set();

  /**
   * Takes the arguments of `build`.
   * @param {{ scope: Setting[] }} job
   * @param {{ write(bytes: Uint8Array): void }} output
   * @param {string} [encoding] UTF-8, or a single-byte encoding such as 'iso-8859-1', 'windows-1252' or 'cp850'.
   */
  constructor(job, output, encoding = 'utf-8') {
    this.#job = job;
    this.#output = output;
    this.#encodingName = encoding;
    this.#encoding = encodingOf(String(encoding).toLowerCase());
  }

  /** The number of rows that were written so far, for example for a trailer. */
  get count() {
    return this.#count;
  }

  /**
   * Reads the rows that belong in the file. Pass each to `writeRow`, in any order, or `finish` fails the build.
   * @param {string} query
   * @param {Setting[]} [parameters]
   * @returns {Generator<Row, void>}
   */
  *rows(query, parameters) {
    for (const row of rows(this.#job, query, parameters)) {
      this.#unwritten.add(row);
      yield row;
    }
  }

  /**
   * Writes what is not a row, such as a header or a trailer.
   * @param {string | Uint8Array} content
   */
  write(content) {
    this.#append(content);
  }

  /**
   * Writes a row's record, and counts the row. A row that has several records counts once.
   * @param {Row} row
   * @param {string | Uint8Array} content
   */
  writeRow(row, content) {
    if (!(row instanceof Row)) throw new TypeError('writeRow takes the row first, and then its text');
    if (content?.length === 0 && !this.#written.has(row)) throw row.failure('its record is empty');
    this.#append(content, row);
    if (!this.#written.has(row)) this.#count += 1;
    this.#written.add(row);
    this.#unwritten.delete(row);
  }

  /** Writes what is left, and returns the result of `build`. */
  finish() {
    const [lost] = this.#unwritten;
    if (lost) throw lost.failure('it was read but not written; to leave rows out, filter them in the query');
    this.#flush();
    this.#isFinished = true;
    return { rows: BigInt(this.#count) };
  }

  /**
   * @param {string | Uint8Array} content
   * @param {Row} [row] The row that a failure names.
   */
  #append(content, row) {
    if (this.#isFinished) throw new Error('the file was written to after finish()');
    if (typeof content === 'string') {
      if (!this.#encoding.fits(content)) {
        const why = encodingOf('utf-8').fits(content)
          ? `a character cannot be written in ${this.#encodingName}`
          : "a character was cut in two; shorten a text with [...text].slice(0, length).join('')";
        throw row ? row.failure(why) : failure(why);
      }
      this.#waiting += content;
      if (this.#waiting.length >= CHUNK_LENGTH) this.#flush();
    } else if (content instanceof Uint8Array) {
      this.#flush();
      this.#output.write(content);
    } else {
      throw new TypeError('a TextFile takes a string or a Uint8Array');
    }
  }

  #flush() {
    if (this.#waiting === '') return;
    this.#output.write(this.#encoding.encode(this.#waiting));
    this.#waiting = '';
  }
}
