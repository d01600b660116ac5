// Gives the modules' top level a made-up clock and made-up random values, so that the build can find out whether they load.
// No component is made with this module.

import './runtime.js';

let time = Date.UTC(2026, 0, 1);
let state = 1;

// Both values keep changing, because a module may wait for a later time or for an unused number.
Date.now = () => time++;
Math.random = () => {
  state = (state * 48271) % 2147483647;
  return state / 2147483647;
};

crypto.randomUUID = () => `00000000-0000-4000-8000-${String(Date.now()).slice(-12)}`;
crypto.getRandomValues = (array) => {
  const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
  bytes.set(bytes.map(() => Math.random() * 256));
  return array;
};

globalThis.Date = new Proxy(Date, {
  apply: (own) => String(new own(Date.now())),
  construct: (own, values, type) => Reflect.construct(own, values.length > 0 ? values : [Date.now()], type),
});
