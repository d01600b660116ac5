// The optional functions that a plugin may leave out. Both the build and the running plugin use this module.

const listing = (name, look) => ({ name, found: look.stat(name), extra: [] });

export const DEFAULTS = {
  declare: () => [],
  check: () => {},
  baseline: (_job, name, look) => listing(name, look),
  observe: (_job, file, ...others) => ({ listing: listing(file.name, others.at(-1)), extra: [] }),
  sign: () => [],
};

/** A plugin that signs the requests of the built-in `https` plugin leaves out both of these. */
const SENDING = ['finalName', 'deliver'];

/** The functions that must return something, and what that is. */
const RESULTS = {
  build: 'file.finish(), or { rows } with the number of rows',
  finalName: "the file's name",
  baseline: 'a listing',
  observe: 'an observation',
  sign: 'a list of headers',
  meanings: 'a list of meanings',
  readAnswer: "'answer' or 'other'",
};

function onlySigns() {
  throw new Error('this plugin only signs requests; add builtin = "https" under [destination]');
}

/** Returns the plugin's function with this name, or its default. `deliver` may return nothing, or a part of a receipt. */
export function functionOf(plugin, name) {
  if (SENDING.includes(name) && !(name in plugin)) return onlySigns;
  if (name !== 'deliver') return name in plugin ? plugin[name] : DEFAULTS[name];
  const receipt = (reported) => ({ auxiliary: [], extra: [], ...reported });
  return (...values) => {
    const result = plugin.deliver(...values);
    return result?.then ? result.then(receipt) : receipt(result);
  };
}

/** Throws if a function has forgotten its result. The bindings would only complain about a variable of their own. */
export function checkResult(name, result) {
  if (!(name in RESULTS)) return;
  const refuse = (what) => {
    throw new TypeError(`${name} returned ${what}: it must return ${RESULTS[name]}`);
  };
  if (result === undefined || result === null) refuse('nothing');
  if (name === 'build' && ['undefined', 'function'].includes(typeof result.rows)) refuse('no number of rows');
}

/** The names of the functions that the host calls in a plugin of this part. `wit` is the text of the interface. */
export function calledIn(wit, part) {
  const world = wit.match(new RegExp(`^world ${part} \\{.*?^\\}`, 'ms'))?.[0] ?? '';
  const names = [...world.matchAll(/^\s*export ([a-z-]+):/gm)];
  return names.map(([, name]) => name.replace(/-(.)/g, (_dash, letter) => letter.toUpperCase()));
}

/** A default must not take the place of a function that the author has misspelt, or has forgotten to export. */
export function mistakeIn({ entry, source, exports }, called) {
  const missing = called.filter((name) => !exports.includes(name));
  const isSigner = exports.includes('sign') && SENDING.every((name) => missing.includes(name));
  for (const name of missing) {
    if (!(name in DEFAULTS || isSigner)) return `${entry} must export a function \`${name}\`.`;
    if (new RegExp(`^(async function|function|const|let|var) ${name}\\b`, 'm').test(source)) {
      return `${entry} does not export \`${name}\`, so the host would never call it. Export it, or rename it if it is a helper.`;
    }
  }
  const unknown = exports.find((name) => !called.includes(name));
  if (!unknown || missing.length === 0) return undefined;
  return `${entry} exports \`${unknown}\`, which the host would never call. Did you mean one of these: ${missing.join(', ')}? If it is a helper, remove \`export\` or move it to another module.`;
}
