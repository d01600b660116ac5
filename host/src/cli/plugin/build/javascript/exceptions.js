// Explains exceptions in terms of the author's files. Both the build and the running plugin use it.

export const TOO_EARLY = "A module's top level asks for the time or for a random value.";

/**
 * The frames of a stack that are in the plugin or its packages, as `function@FILE:LINE`.
 *
 * `places` has the names of the `files`, and in `lines` a file's index and its line for each line of the bundle.
 */
export function frames(stack, places) {
  return [...stack.matchAll(/^ *(.*)@\/?plugin\.js:(\d+):\d+$/gm)].flatMap(([, name, line]) => {
    const place = places.lines[line - 1];
    return place ? [`${name}@${places.files[place[0]]}:${place[1]}`] : [];
  });
}

/** The npm package that a path is in, if any. */
export function packageOf(path) {
  return [...path.matchAll(/node_modules\/((?:@[^/]+\/)?[^/]+)/g)].at(-1)?.[1];
}

/** What to do about an error that names something which the engine lacks. */
export function advice(error) {
  if (/\bIntl is not defined/.test(error)) {
    return 'A plugin has no Intl: write the format by hand, or use a package that has its own locale data.';
  }
  const missing = error.match(/\b(process|require|__dirname|window|document|Worker|WebAssembly) is not defined/);
  return missing ? `A plugin runs neither in Node.js nor in a browser, and has no ${missing[1]}.` : undefined;
}
