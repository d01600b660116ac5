// Writes the types of the plugin interface into the plugin's folder, and lets tsc check the plugin against them.

import { spawnSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { generateGuestTypes } from '@bytecodealliance/jco-transpile';

const FOLDER = '.types';

export async function writeTypes({ sources, wit, part, version }) {
  // The generator is a WebAssembly component, which sees only the folders that its own copy of the shim is given.
  const generator = createRequire(import.meta.resolve('@bytecodealliance/jco-transpile'));
  const shim = await import(generator.resolve('@bytecodealliance/preview2-shim/filesystem'));
  shim._setPreopens({ [wit]: wit });
  const files = await generateGuestTypes(wit, { worldName: part });
  // `defaults.js` completes the receipt.
  if (part === 'destination') {
    for (const [name, content] of Object.entries(files)) {
      files[name] = Buffer.from(content).toString().replace('): Receipt;', '): Partial<Receipt> | void;');
    }
  }
  files['exports.ts'] =
    `// Written by \`waybill plugin build\`. An error here means that ${part}.ts does not export what the host calls.
import type * as world from 'waybill:partner/${part}@${version}';
import * as plugin from '../${part}.js';

type MayBeAsync<T> = T extends (...values: infer Values) => infer Result
  ? T | ((...values: Values) => Result | Promise<Result>)
  : T;

plugin satisfies { [Name in keyof typeof world]?: MayBeAsync<(typeof world)[Name]> };
`;
  rmSync(join(sources, FOLDER), { recursive: true, force: true });
  for (const [name, content] of Object.entries(files)) {
    const path = join(sources, FOLDER, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, content);
  }
}

/** Returns tsc's complaints, if it has any. */
export function typeErrors({ sources, tools }) {
  const tsc = [join(tools, 'node_modules/typescript/bin/tsc'), '--project', '.', '--noEmit', '--pretty', 'false'];
  const { status, stdout, stderr, error } = spawnSync(process.execPath, tsc, { cwd: sources, encoding: 'utf8' });
  return status === 0 ? undefined : [stdout, stderr, error].filter(Boolean).join('\n');
}
