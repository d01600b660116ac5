#!/usr/bin/env bash
# The README's quick start, with the `waybill` on the PATH. deploy/dist-check.sh runs it with each download.
set -euo pipefail
cd "$(mktemp -d)"

mkdir inbox
waybill partner add acme --to inbox --from embedded --all-rows --no-input --sql "SELECT 1 AS number, 'Ann' AS name"
waybill serve --embedded >log 2>&1 &
host=$!
trap 'cat log; jobs -p | xargs -r kill' EXIT
timeout 300 sh -ec "until grep -q 'the bundle is served' log; do kill -0 $host; sleep 1; done"

timeout 300 waybill job create --destination acme --key first --as me --wait
[ "$(cat inbox/*.csv)" = $'number,name\r\n1,Ann\r' ]
kill $host
wait $host
