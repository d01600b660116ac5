// Notices promises that were rejected and that nothing handled. Node.js stops at those, but this engine says nothing.

/** A call stops waiting for its `async` functions once none has begun or ended in so many turns. */
const QUIET_TURNS = 1000;

/** A package may replace the global `Promise`, but `async` functions still return these. */
export const NativePromise = Promise;
const { then } = Promise.prototype;
const unhandled = new Map();
let changes = 0;
let unsettled = 0;

/** Watches a promise, and returns it. `async-functions.js` passes that of each `async` function here. */
export function watched(promise) {
  // core-js tests `then` with a class of its own, and replaces `Promise` if that throws.
  if (!(promise instanceof NativePromise)) return promise;
  let isHandled = false;
  const settled = () => {
    changes += 1;
    unsettled -= 1;
  };
  changes += 1;
  unsettled += 1;
  then.call(promise, settled, (reason) => {
    settled();
    if (!isHandled) unhandled.set(promise, reason);
  });
  const type = promise.constructor;
  // Both `await` and `then` read this property, and nothing else tells of an `await`.
  const get = () => {
    isHandled = true;
    unhandled.delete(promise);
    return type;
  };
  return Object.defineProperty(promise, 'constructor', { configurable: true, get });
}

export const hasUsedPromises = () => changes > 0;

/** Lets the work end that nothing awaits, and throws the first reason that nothing has handled. */
export async function finishPromises() {
  for (let quiet = 0; (unsettled > 0 || unhandled.size > 0) && quiet < QUIET_TURNS;) {
    const before = changes;
    await null;
    quiet = changes === before ? quiet + 1 : 0;
  }
  for (const reason of unhandled.values()) throw reason;
}

for (const [owner, names] of [
  [Promise.prototype, ['then']],
  [Promise, ['all', 'any', 'race', 'reject']],
]) {
  for (const name of names) {
    const own = owner[name];
    owner[name] = function (...values) {
      return watched(own.apply(this, values));
    };
  }
}
