// Loads ComponentizeJS so that it takes a fraction of its usual time, and generates corrected bindings.

import { createHash, randomUUID } from 'node:crypto';
import { readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { deserialize, serialize } from 'node:v8';
import { corrected } from './bindings.js';

/** Only the pages that a tool writes to take real memory. */
const HEAP_BYTES = 512 << 20;

export async function loadCompiler({ tools, wit, part }) {
  const load = (file) => import(pathToFileURL(join(tools, 'node_modules/@bytecodealliance/componentize-js', file)));
  // These changes rely on the insides of the version that the lock file names.
  reserveHeaps();
  const { splicer } = await load('lib/spidermonkey-embedding-splicer.js');
  keepBindings(splicer, { tools, wit, part });
  correctBindings(splicer);
  return (await load('src/componentize.js')).componentize;
}

/**
 * The compiler's tools are WebAssembly, and grow their memory in thousands of small steps, which keeps the garbage collector
 * of Node.js busy. So each allocates one large block first, and gives it back to its own heap.
 */
function reserveHeaps() {
  const { instantiate } = WebAssembly;
  WebAssembly.instantiate = async (...values) => {
    const instance = await instantiate(...values);
    const { memory, cabi_realloc: reallocate, check_init: isThePlugin } = instance.exports ?? {};
    if (memory && reallocate && !isThePlugin) reallocate(reallocate(0, 0, 1, HEAP_BYTES), HEAP_BYTES, 1, 1);
    return instance;
  };
}

/** The engine with the bindings of a world is the same for all plugins, so it is kept among the tools. */
function keepBindings(splicer, { tools, wit, part }) {
  const { spliceBindings } = splicer;
  splicer.spliceBindings = (engine, features, ...others) => {
    const paths = readdirSync(wit, { recursive: true }).map((name) => join(wit, name));
    const files = paths.filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile()).sort();
    const inputs = JSON.stringify([features, files.map((path) => readFileSync(path, 'latin1'))]);
    const kept = join(tools, `${part}-${createHash('sha256').update(inputs).digest('hex')}.bindings`);
    try {
      return deserialize(readFileSync(kept));
    } catch {
      const spliced = spliceBindings(engine, features, ...others);
      keep(kept, serialize(spliced));
      return spliced;
    }
  };
}

function correctBindings(splicer) {
  const { spliceBindings } = splicer;
  splicer.spliceBindings = (...values) => {
    const spliced = spliceBindings(...values);
    return { ...spliced, jsBindings: corrected(spliced.jsBindings) };
  };
}

function keep(path, bytes) {
  const unfinished = `${path}.${randomUUID()}`;
  try {
    writeFileSync(unfinished, bytes, { flush: true });
    renameSync(unfinished, path);
  } catch {
    // The tools may be read-only, which only makes the next build slower.
  }
}
