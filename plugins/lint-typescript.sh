#!/usr/bin/env bash
# Checks the plugins in TypeScript against the types of the plugin interface, as `waybill plugin build` does before it compiles.
set -euo pipefail
cd "$(dirname "$0")/.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tools=$(plugins/build-interpreted.sh "$work" javascript-tools)
PATH=$PWD/target/node:$PATH
starts=host/src/cli/plugin/template/typescript
cp host/src/cli/plugin/build/javascript/types.js "$work/types.mjs"
ln -s "$tools/node_modules" "$work/node_modules"

# check PART FILE...
check() {
    local part=$1 sources
    shift
    sources=$(mktemp -d -p "$work")
    cp "$@" "$sources"
    node --input-type=module --eval '
        const [module, tools, wit, sources, part] = process.argv.slice(1);
        const { writeTypes, typeErrors } = await import(module);
        await writeTypes({ sources, wit, part, version: wit.split("/").at(-1) });
        const errors = typeErrors({ sources, tools });
        if (errors) console.error(errors);
        process.exit(errors ? 1 : 0);
    ' "$work/types.mjs" "$tools" "$PWD/wit/0.6.0" "$sources" "$part"
}

# A plugin only takes its types from the library. Here the library's own code is checked against them too.
mkdir "$work/strict"
sed 's/"allowJs": true/&, "checkJs": true/' "$starts/tsconfig.json" >"$work/strict/tsconfig.json"
check builder "$starts/builder.ts" plugins/libraries/waybill.js host/tests/installed/plugin_commands/library.ts "$work/strict/tsconfig.json"
for part in destination answers; do
    check "$part" "$starts/$part.ts" "$starts/tsconfig.json"
done
cp "$starts/api.ts" "$work/destination.ts"
check destination "$work/destination.ts" "$starts/tsconfig.json"
check answers plugins/examples/edifact-contrl/answers/{*.ts,tsconfig.json}
