// Bundles a plugin and its packages into one module, with Rolldown. Packages are taken in their form for browsers.

import { existsSync, readFileSync } from 'node:fs';
import { isBuiltin, SourceMap } from 'node:module';
import { join, relative } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import rewritePattern from 'regexpu-core';
import { rolldown } from 'rolldown';
import { parseAst } from 'rolldown/parseAst';
import { withWatchedPromises } from './async-functions.js';
import { packageOf } from './exceptions.js';

/** The modules of Node.js that only compute, each with the package among the tools that stands in for it. */
const STAND_INS = new Map([
  ['buffer', 'buffer/index.js'],
  ['events', 'events/events.js'],
  ['path', 'unenv/node/path'],
  ['stream', 'readable-stream'],
  ['string_decoder', 'string_decoder/lib/string_decoder.js'],
  ['util', 'unenv/node/util'],
  ['util/types', 'unenv/node/util/types'],
]);
/** The prefix of a module that throws when it is loaded. */
const ABSENT = '\0absent:';
const LATE = '\0late';

/**
 * Returns the bundled `code`, its `exports`, its `places` and its `inputs`, or else the `problems` of the sources.
 * `absent` has the message of each missing module that is an error only if it is loaded.
 *
 * If the names of the plugin's exports are given as `late`, the bundle loads the plugin only when one of them is called.
 */
export async function bundle({ sources, entry, tools }, late) {
  const problems = new Set();
  const input = join(sources, entry);
  const inputs = new Set();
  const absent = [];
  try {
    const build = await rolldown({
      input: late ? LATE : input,
      cwd: sources,
      platform: 'browser',
      external: /^(waybill|wasi):/,
      transform: { define: { global: 'globalThis' }, inject: { Buffer: ['node:buffer', 'Buffer'] } },
      plugins: [
        recorder(inputs),
        late && lateEntry(input, late),
        resolver({ sources, input, tools }, problems, absent),
      ],
      logLevel: 'silent',
    });
    const [chunk] = (await build.generate({ format: 'esm', codeSplitting: false, sourcemap: 'hidden', dir: sources }))
      .output;
    if (problems.size > 0) return { problems: [...problems] };
    const code = withWatchedPromises(withoutPropertyEscapes(chunk.code));
    return { code, exports: chunk.exports, places: placesOf(chunk), inputs: [...inputs], absent };
  } catch (error) {
    if (!error.errors) throw error;
    return { problems: problems.size > 0 ? [...problems] : error.errors.map((one) => described(one, sources)) };
  }
}

/** A Rolldown plugin that adds to `inputs` each file that is read. */
function recorder(inputs) {
  return { name: 'inputs', load: (id) => void (id.startsWith('/') && inputs.add(id)) };
}

/** A Rolldown plugin with the module that stands for the plugin until it is called. */
function lateEntry(input, names) {
  const loaded = `(await import(${JSON.stringify(input)}))`;
  const one = (name, at) =>
    `const e${at} = async (...all) => ${loaded}.${name}(...all);\nexport { e${at} as ${name} };\n`;
  return {
    name: 'late',
    resolveId: (id) => (id === LATE ? id : null),
    load: (id) => (id === LATE ? names.map(one).join('') : null),
  };
}

function described({ code, id, loc, message }, sources) {
  const text = stripVTControlCharacters(message).replace(/^\[\w+\] (Error: )?/, '');
  const place = id && loc ? `${relative(sources, id)}:${loc.line}: ` : '';
  return `${place}${code === 'PARSE_ERROR' ? 'SyntaxError: ' : ''}${text.trimEnd()}`;
}

/** A Rolldown plugin that finds modules, and adds to `problems` or `absent` those that a plugin cannot have. */
function resolver({ sources, input, tools }, problems, absent) {
  /** For each package, the one that the author imported to get it. */
  const roots = new Map();
  const named = (name) => `The package ${name}${roots.get(name) === name ? '' : `, which ${roots.get(name)} needs,`}`;
  return {
    name: 'waybill',
    async resolveId(wanted, importer, { kind }) {
      if (!importer) return null;
      const from = packageOf(importer);
      const standIn = STAND_INS.get(wanted.replace(/^node:/, ''));
      const found =
        (await this.resolve(wanted, importer, { kind })) ??
        (standIn && (await this.resolve(standIn, join(tools, 'package.json'), { kind }))) ??
        // `browser` in the plugin's own package.json can replace a module of Node.js for its packages too.
        (isBuiltin(wanted) && (await this.resolve(wanted, input, { kind })));
      if (found) {
        const name = packageOf(found.id);
        if (name && !roots.has(name)) roots.set(name, roots.get(from) ?? name);
        if (!name || !isNative(found.id, name)) return found;
        problems.add(`${named(name)} has native code, which a plugin cannot run. Choose a package in pure JavaScript.`);
        return { id: wanted, external: true };
      }
      const why = `${from ? named(from) : relative(sources, importer)} imports ${wanted}, ${lacking(wanted, from)}`;
      // Many packages ask for such a module only in a `try`, or in a function that the plugin never calls.
      if (from && kind !== 'import-statement') return ABSENT + (absent.push(why) - 1);
      problems.add(why);
      return { id: wanted, external: true };
    },
    load: (id) =>
      id.startsWith(ABSENT) ? `throw new Error(${JSON.stringify(absent[id.slice(ABSENT.length)])});` : null,
  };
}

function lacking(wanted, inPackage) {
  if (isBuiltin(wanted)) {
    const instead = inPackage
      ? `If you do not use the feature that needs it, add "browser": { "${wanted}": false } to the plugin's package.json. Otherwise put the path of a replacement module in place of false, or choose another package.`
      : 'Use a package that works in browsers.';
    return `which only Node.js has. ${instead}`;
  }
  if (/^[./]/.test(wanted)) return 'which does not exist.';
  return `which is not installed. Run \`npm install ${packageOf(`node_modules/${wanted}`)}\` in the plugin's folder.`;
}

/** True for an addon of Node.js, and for a package that compiles one and has no form for browsers. */
function isNative(file, name) {
  if (file.endsWith('.node')) return true;
  const folder = `node_modules/${name}/`;
  const root = file.slice(0, file.lastIndexOf(folder) + folder.length);
  if (!existsSync(join(root, 'package.json'))) return false;
  const { browser, exports, gypfile, napi } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const forBrowsers = browser || JSON.stringify(exports ?? '').includes('"browser"');
  return !forBrowsers && Boolean(gypfile || napi || existsSync(join(root, 'binding.gyp')));
}

/** Spells out `\p{...}` in regular expressions, which the engine refuses. Every line keeps its number. */
function withoutPropertyEscapes(code) {
  const property = /\\p\{/i;
  if (!property.test(code)) return code;
  const literals = [];
  const visit = (node) => {
    if (node?.regex && property.test(node.regex.pattern)) literals.push(node);
    else if (node && typeof node === 'object') Object.values(node).forEach(visit);
  };
  visit(parseAst(code));
  let result = code;
  for (const { start, end, regex } of literals.sort((one, other) => other.start - one.start)) {
    const pattern = rewritePattern(regex.pattern, regex.flags, { unicodePropertyEscapes: 'transform' });
    result = `${result.slice(0, start)}/${pattern}/${regex.flags}${result.slice(end)}`;
  }
  return result;
}

/** The source map, cut down to the first place of each line so that the plugin can carry it. */
function placesOf({ code, map }) {
  const { sources: files } = map;
  const entries = new SourceMap(JSON.parse(map.toString()));
  const lines = code.split('\n').map((text, line) => {
    const entry = [Math.max(text.search(/\S/), 0), text.length]
      .map((column) => entries.findEntry(line, column))
      .find(({ generatedLine, originalSource }) => generatedLine === line && originalSource);
    return entry ? [files.indexOf(entry.originalSource), entry.originalLine + 1] : 0;
  });
  // The stand-ins are in the tools directory, whose path must not get into the component.
  return { files: files.map((file) => file.replace(/^.*?node_modules\//, 'node_modules/')), lines };
}
