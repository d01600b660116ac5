// Corrects two faults of the bindings that ComponentizeJS 0.23.0 generates.

/** Returns the corrected source of the bindings. */
export function corrected(bindings) {
  const edits = [
    // The bindings copy each argument of a host function, and free the copies only when the plugin's own function returns.
    // A builder would thus keep its whole file in memory.
    [
      '] = $bindings;',
      `] = $bindings;\nconst $freeing = (${freeingArguments})($realloc, $dealloc, defineBuiltinModule);\n$realloc = $freeing.allocate;`,
    ],
    ['\ndefineBuiltinModule(', '\n$freeing.defineModule('],
    // This decoder drops U+FEFF from the start of a string. In a batch of rows, that would shift every value.
    ['new TextDecoder()', "new TextDecoder('utf-8', { ignoreBOM: true })"],
  ];
  return edits.reduce((source, [before, after]) => {
    if (!source.includes(before)) throw new Error(`The generated bindings lack \`${before.trim()}\`.`);
    return source.replaceAll(before, () => after);
  }, bindings);
}

/**
 * Returns replacements for `allocate` and `defineModule`, with which each host function frees what was allocated for its
 * arguments. The source of this function becomes part of the bindings, so it must use nothing else from this module.
 */
function freeingArguments(allocate, free, defineModule) {
  /** The blocks of the host function that is being called. Outside of one, a block holds a result and must stay. */
  let blocks;
  const freeing = (call) =>
    function (...values) {
      const outer = blocks;
      blocks = [];
      try {
        return call.apply(this, values);
      } finally {
        for (const block of blocks) free(block);
        blocks = outer;
      }
    };
  const wrapFunctions = (owner) => {
    for (const name of Object.getOwnPropertyNames(owner)) {
      const value = owner[name];
      if (typeof value !== 'function' || name === 'constructor') continue;
      // Only the class of a resource begins with a capital letter.
      if (/^[A-Z]/.test(name)) [value, value.prototype].forEach(wrapFunctions);
      else owner[name] = freeing(value);
    }
    return owner;
  };
  return {
    allocate(...values) {
      const block = allocate(...values);
      blocks?.push(block);
      return block;
    },
    defineModule: (name, exports) => defineModule(name, wrapFunctions(exports)),
  };
}
