// Runs in every plugin, before the author's code. It sends the console and exceptions to the host's log, and makes calls
// fail that would silently give a wrong result.

import { write as log } from 'waybill:partner/log@VERSION';
import { checkResult } from './defaults.js';
import { advice, frames, TOO_EARLY } from './exceptions.js';
import places from './lines.js';
import { finishPromises, hasUsedPromises, NativePromise } from './promises.js';

/** False while the modules' top level runs, which is during the build. There is no host then. */
let called = false;

/** The first mistake of the call. It fails the call even if the plugin catches its exception. */
let mistake;
let hasReturned = false;

/** The most bytes that every host takes in one write. */
const CHUNK_BYTES = 1 << 20;

/** Ends the first try of the build, if the top level has caught the exception of a guard. */
export function checkTopLevel() {
  if (mistake) throw mistake;
}

/** Wraps an exported function. */
export function exported(name, value) {
  if (typeof value !== 'function') return value;
  return (...values) => {
    [called, hasReturned] = [true, false];
    if (typeof values[1]?.write === 'function') checkWrites(values[1]);
    try {
      const result = value(...values);
      if (isPromise(result) || hasUsedPromises()) return finished(name, result);
      if (mistake) throw mistake;
      checkResult(name, result);
      return result;
    } catch (thrown) {
      return logged(thrown);
    }
  };
}

const isPromise = (value) => typeof value?.then === 'function';

async function finished(name, returned) {
  try {
    const result = isPromise(returned) ? await returned : returned;
    hasReturned = true;
    await finishPromises();
    if (mistake) throw mistake;
    checkResult(name, result);
    return result;
  } catch (thrown) {
    return logged(thrown);
  }
}

function refuse(why) {
  mistake ??= new Error(why);
  throw mistake;
}

/** Makes a builder's file take bytes of any length. Of anything else, the bindings would write nothing. */
function checkWrites(file) {
  const write = file.write.bind(file);
  file.write = (given) => {
    if (hasReturned) refuse('output.write was called after build had returned: await each async function');
    const isBytes = given instanceof ArrayBuffer || (Array.isArray(given) && given.every((one) => one === (one & 255)));
    const view = isBytes ? new Uint8Array(given) : given;
    if (!ArrayBuffer.isView(view)) refuse('output.write takes bytes: pass a text through new TextEncoder().encode');
    for (let at = 0; at < view.byteLength; at += CHUNK_BYTES) {
      write(new Uint8Array(view.buffer, view.byteOffset + at, Math.min(CHUNK_BYTES, view.byteLength - at)));
    }
  };
}

/** A failure is a result of the call. Anything else is a bug, which the host reports with the last logged error. */
function logged(thrown) {
  if (thrown?.tag === undefined && thrown?.payload === undefined) log('error', shown(thrown));
  throw thrown;
}

function shown(value) {
  if (value instanceof Error) {
    const headline = [value, advice(String(value))].filter(Boolean).join('. ');
    return [headline, ...frames(value.stack ?? '', places)].join('\n');
  }
  if (typeof value !== 'object' || value === null) return String(value);
  try {
    return JSON.stringify(value, (_name, part) => {
      if (part instanceof Map || part instanceof Set) return [...part];
      return typeof part === 'bigint' ? String(part) : part;
    });
  } catch {
    return '(an object that contains itself)';
  }
}

const LEVELS = { debug: 'debug', trace: 'debug', log: 'info', info: 'info', warn: 'warn', error: 'error' };
for (const [method, level] of Object.entries(LEVELS)) {
  const own = console[method];
  console[method] = (...values) => (called ? log(level, values.map(shown).join(' ')) : own(...values));
}

// The host has no timers. Packages use one without a delay only to continue later, which needs none.
const { setTimeout: setTimer, clearTimeout: clearTimer } = globalThis;
// An exception in such a callback then counts as a rejection that nothing handles.
// A package's own promises run on this function, so it must not use them, or their `then`.
const { then } = NativePromise.prototype;
const resolved = Object.defineProperty(NativePromise.resolve(), 'constructor', { value: NativePromise });
globalThis.queueMicrotask = (callback) => void then.call(resolved, () => callback());
const waiting = new Set();
let lastTimer = 0;
globalThis.setTimeout = (callback, delay, ...values) => {
  if (delay > 1) return setTimer(callback, delay, ...values);
  // The engine's own timers have positive numbers.
  const timer = --lastTimer;
  waiting.add(timer);
  queueMicrotask(() => waiting.delete(timer) && callback(...values));
  return timer;
};
globalThis.clearTimeout = (timer) => (timer < 0 ? void waiting.delete(timer) : clearTimer(timer));

/** Replaces a method with one that first throws what `objection` returns for its arguments. */
function guard(owner, name, objection) {
  const own = owner[name];
  owner[name] = function (...values) {
    const why = objection(values);
    if (why) throw new Error(why);
    return own.apply(this, values);
  };
}

// The engine has no locale data, and ignores a locale and options. The number is the position of the first such argument.
for (const [type, name, first] of [
  [Number, 'toLocaleString', 0],
  [BigInt, 'toLocaleString', 0],
  [Array, 'toLocaleString', 0],
  [Date, 'toLocaleString', 0],
  [Date, 'toLocaleDateString', 0],
  [Date, 'toLocaleTimeString', 0],
  [String, 'toLocaleLowerCase', 0],
  [String, 'toLocaleUpperCase', 0],
  [String, 'localeCompare', 1],
]) {
  const why = `${name} would ignore its locale and options, because a plugin has no Intl: write the format by hand, or use a package that has its own locale data`;
  guard(type.prototype, name, (values) => values.slice(first).some((value) => value !== undefined) && why);
}

for (const [owner, name] of [
  [Date, 'now'],
  [Math, 'random'],
  [crypto, 'randomUUID'],
  [crypto, 'getRandomValues'],
]) {
  guard(owner, name, () => !called && refuse(TOO_EARLY));
}

globalThis.Date = new Proxy(Date, {
  apply: (own) => (called ? own() : refuse(TOO_EARLY)),
  construct: (own, values, type) =>
    called || values.length > 0 ? Reflect.construct(own, values, type) : refuse(TOO_EARLY),
});
Date.prototype.constructor = Date;
