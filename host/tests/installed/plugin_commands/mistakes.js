// A builder that makes the mistake which its job's key names.

import { ACCOUNT } from '../../shared/bank.js';

const [LOADED, ID] = [new Date(), crypto.randomUUID()];
const bytes = (text) => new TextEncoder().encode(text);

class Careful {
  async fail({ why }, ...rest) {
    throw new Error(why + rest.length);
  }
}

const PROBES = {
  top: (output) => output.write(bytes(`${ACCOUNT} ${LOADED.getFullYear()}\n${ID}`)),
  large: (output) => output.write(new Uint8Array(5_000_001).fill(120)),
  huge(output) {
    for (let turn = 0; turn < 1600; turn += 1) output.write(new Uint8Array(65_536).fill(120));
  },
  text(output) {
    try {
      output.write('text');
    } catch (error) {
      console.log(error);
    }
  },
  unhandled: () => void [null].map(async (row) => ({ name: row.name })),
  late(output) {
    (async () => {
      for (let turn = 0; turn < 50; turn += 1) await null;
      output.write(bytes('after the trailer'));
    })();
  },
  never: () => new Promise(() => {}),
  endless() {
    for (;;);
  },
  // As core-js does, this tests `then` with its own class, and replaces `Promise` with one that needs `queueMicrotask`.
  async polyfill(output) {
    function Other(start) {
      start(Boolean, Boolean);
    }
    Object.assign(Promise.resolve(), { constructor: { [Symbol.species]: Other } }).then();
    const Native = Promise;
    globalThis.Promise = Other;
    await new Native(queueMicrotask);
    output.write(bytes('went on'));
  },
  async handled(output) {
    const early = new Careful().fail({ why: 'ä' }, 1);
    await Promise.allSettled([new Careful().fail({})]);
    try {
      await early;
    } catch (error) {
      output.write(bytes(error.message));
    }
  },
};

export const declare = () => undefined;
export function check() {}

export async function build(job, output) {
  if (job.deliveryKey === 'nothing') return;
  if (job.deliveryKey === 'uncalled') return build;
  await PROBES[job.deliveryKey](output);
  return { rows: 0n };
}
