// Rewrites each `async` function into one that passes its promise to `promises.js`. Every line keeps its number.

import { parseAst } from 'rolldown/parseAst';

const WATCHED = '$waybillWatched';

export function withWatchedPromises(code) {
  const edits = [];
  const visit = (node, parent) => {
    if (!node || typeof node !== 'object') return;
    const isAsync = node.async && !node.generator && node.body;
    // As arguments, the parameters keep their values even if the body declares them again with `var`.
    const names = isAsync && node.params.flatMap(boundNames).join();
    if (isAsync) {
      const isMethod = parent.value === node && (parent.method || parent.type === 'MethodDefinition');
      edits.push({ at: code.indexOf('async', (isMethod ? parent : node).start), removed: 'async'.length, text: '' });
      const inner = `${WATCHED}((async(${names})=>`;
      edits.push({ at: node.body.start, text: node.expression ? `${inner}(` : `{return ${inner}` });
    }
    for (const child of Object.values(node)) visit(child, node);
    if (isAsync) edits.push({ at: node.body.end, text: node.expression ? `))(${names}))` : `)(${names}))}` });
  };
  visit(parseAst(code));
  let [result, done] = ['', 0];
  for (const { at, removed = 0, text } of edits.sort((one, other) => one.at - other.at)) {
    result += code.slice(done, at) + text;
    done = at + removed;
  }
  return `${result}${code.slice(done)}\nimport { watched as ${WATCHED} } from './promises.js';\n`;
}

function boundNames(pattern) {
  if (!pattern) return [];
  if (pattern.type === 'Identifier') return [pattern.name];
  const { elements, properties, left, argument, value } = pattern;
  return (elements ?? properties ?? [left ?? argument ?? value]).flatMap(boundNames);
}
