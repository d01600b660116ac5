// Builds one plugin: checks its types, bundles it, and makes a component of the bundle. `waybill plugin build` runs this in
// an empty directory, with the request as JSON. If it fails, it prints the reason, and after a marker the compiler's output.

import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bundle } from './bundle.js';
import { loadCompiler } from './compiler.js';
import { calledIn, mistakeIn } from './defaults.js';
import { advice, frames, packageOf, TOO_EARLY } from './exceptions.js';

const EXCEPTION = /^Exception while evaluating top-level script\n(?:\S*:\d+:\d+ )?(.*?)\n(?:Additionally, |Stack:)/ms;

const request = JSON.parse(process.argv[2]);
const { sources, wit, part, entry, marker, into } = request;

function refuse(reason, whole) {
  writeFileSync(process.stderr.fd, whole ? `${reason}\n${marker}\n${whole}\n` : `${reason}\n`);
  process.exit(1);
}

/** Reads the bundle's copy of the plugin interface. Returns its version, and the functions that the host calls. */
function readInterface() {
  const files = existsSync(wit) ? readdirSync(wit).filter((name) => name.endsWith('.wit')) : [];
  const text = files.map((name) => readFileSync(join(wit, name), 'utf8')).join('\n');
  const version =
    text.match(/^package waybill:partner@([^;\s]+)/m)?.[1] ??
    refuse(`${wit} does not hold the plugin interface: copy that folder from a bundle made by \`waybill plugin new\`.`);
  return { version, called: calledIn(text, part) };
}

/** The module that the compiler gets. It loads the runtime first, and wraps the plugin's exports. */
function main(exports) {
  const wrapped = exports.map(
    (name, at) => `const e${at} = exported('${name}', functionOf(plugin, '${name}'));\nexport { e${at} as ${name} };\n`,
  );
  const imports = "import { checkTopLevel, exported } from './runtime.js';\nimport * as plugin from './plugin.js';";
  return `${imports}\nimport { functionOf } from './defaults.js';\ncheckTopLevel();\n${wrapped.join('')}`;
}

/** Returns nothing if the component is written, and otherwise why the compiler failed. */
async function compile({ code, places }, start = main(called)) {
  writeFileSync('plugin.js', code);
  writeFileSync('lines.js', `export default ${JSON.stringify(places)};\n`);
  writeFileSync('main.js', start);
  // Randomness and the clock stay, and the host answers them. Without them the compiler would put constants in their place.
  const options = { sourcePath: 'main.js', witPath: wit, worldName: part, disableFeatures: ['http', 'fetch-event'] };
  let component;
  try {
    ({ component } = await componentize(options));
  } catch (error) {
    return { ...explained(String(error.message ?? error), places), whole: error.stack };
  }
  writeFileSync(into, component);
}

/** The compiler runs the modules' top level, so its reason is often an exception. This puts it in terms of the author's files. */
function explained(message, places) {
  const said = message.replace(/^Failed to initialize component \(.*\):\n/, '');
  const exception = said.match(EXCEPTION)?.[1];
  if (!exception) return { reason: said };
  const stack = [...new Set(frames(said, places).map((frame) => frame.replace(/^.*?@/, '  in ')))];
  const name = stack.map(packageOf).findLast(Boolean);
  const lines = [exception, ...stack, name && `The package ${name} fails when it is loaded.`, advice(exception)];
  return { reason: lines.filter(Boolean).join('\n'), isTooEarly: exception.includes(TOO_EARLY) };
}

/**
 * A plugin that is loaded in each call would otherwise find a missing module only there. So this loads it once, and returns
 * the failure if that is about such a module. Any other failure may come from the lack of a host, and proves nothing.
 */
async function missingModule(plugin) {
  if (plugin.absent.length === 0) return undefined;
  // The exception stops the compiler, whose component is not needed.
  const start = `import './trial.js';\n${main(called)}throw new Error('The modules have loaded.');\n`;
  const failed = await compile(plugin, start);
  return plugin.absent.some((message) => failed?.reason.includes(message)) ? failed : undefined;
}

async function bundled(late) {
  const result = await bundle(request, late);
  return result.problems ? refuse(result.problems.join('\n')) : result;
}

const { version, called } = readInterface();
if (!existsSync(join(sources, entry))) refuse(`There is neither ${part}.js nor ${part}.ts in ${sources}.`);
const typed = entry.endsWith('.ts') && (await import('./types.js'));
// The types come first, so that an editor has them even if the plugin does not build.
if (typed) await typed.writeTypes({ ...request, version });
const plugin = await bundled();
const mistake = mistakeIn({ ...plugin, entry, source: readFileSync(join(sources, entry), 'utf8') }, called);
if (mistake) refuse(mistake);
const errors = typed && existsSync(join(sources, 'tsconfig.json')) && typed.typeErrors(request);
if (errors) refuse(errors);

writeFileSync('runtime.js', readFileSync('runtime.js', 'utf8').replace('@VERSION', `@${version}`));
const componentize = await loadCompiler(request);
let failed = await compile(plugin);
// What the top level computes is the same in every job. So a plugin that needs the time or randomness there is loaded in each call.
if (failed?.isTooEarly) failed = (await missingModule(plugin)) ?? (await compile(await bundled(plugin.exports)));
if (failed) refuse(failed.reason, failed.whole);
writeFileSync('inputs.json', JSON.stringify(plugin.inputs));
