#!/usr/bin/env bash
# The steps before and after a power cut. The cut comes as soon as `lone_jobs` or `batch` ends.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

open="status IN ('Queued', 'Running', 'Delivering')"

# Delivers one file to each partner's disk.
lone_jobs() {
    sync
    create_job link "$1-link" --wait --timeout 10min &
    local link=$!
    create_job rename "$1-rename" --wait --timeout 10min
    wait $link
    say "cutting the power, right after $1-link and $1-rename were reported as delivered"
}

# Ends when some of 40 jobs are delivered, and another is being published.
batch() {
    local number of_batch
    # The jobs are created with the host stopped, so that it finds them all at once.
    sudo systemctl stop waybill
    for number in {1..20}; do
        create_job link "batch-$number-link" >/dev/null
        create_job rename "batch-$number-rename" >/dev/null
    done
    sync
    sudo systemctl start --no-block waybill
    of_batch="FROM export_jobs WHERE delivery_key LIKE 'batch-%' AND"
    sql "SET statement_timeout = '10min'; DO \$\$ BEGIN
        WHILE (SELECT count(*) < 12 $of_batch status = 'Completed')
            OR NOT EXISTS (SELECT $of_batch status = 'Delivering' AND publish_intended_at IS NOT NULL) LOOP
            ASSERT EXISTS (SELECT $of_batch $open), 'the batch has ended before the cut';
            PERFORM pg_sleep(0.02);
        END LOOP; END \$\$"
    say "cutting the power during a batch of 40 jobs"
}

recover() {
    local key
    say "$(sql "SELECT count(*) FROM export_jobs WHERE $open") jobs are open after the boot"
    await holds "NOT EXISTS (SELECT FROM export_jobs WHERE $open)"
    say "the record has $(sql "SELECT string_agg(jobs || ' ' || status, ', ' ORDER BY status)
        FROM (SELECT status, count(*) AS jobs FROM export_jobs GROUP BY status) AS counts")"
    # A cut may leave only the jobs undelivered that were running, which are at most [worker] concurrency.
    holds "count(*) <= 8 FROM export_jobs WHERE status <> 'Completed'"
    for key in $(sql "SELECT delivery_key FROM export_jobs WHERE status <> 'Completed'"); do
        sudo waybill-admin job explain "$key" | sed 's/^/@say     /'
    done
}

# Prints each difference between the record and the partners' folders, as a kind and a delivery key or path.
differences() {
    local - jobs files key status name recorded digest path expected
    local -A copies=() paths=()
    set +x
    files=$(sudo find /srv/{link,rename}/inbox /srv/rename/collected -type f ! -name '.*.part' -exec sha256sum {} +)
    while read -r digest path; do
        copies[$digest]=$((${copies[$digest]:-0} + 1))
        paths[$digest]=$path
    done <<<"$files"
    jobs=$(sql "SELECT delivery_key, status, expected_file_name, encode(expected_file_sha256, 'hex') FROM export_jobs
        WHERE destination_id IN (SELECT id FROM destinations WHERE name IN ('link', 'rename'))")
    while IFS='|' read -r key status name recorded; do
        expected=$(content "$key" | sha256sum)
        expected=${expected%% *}
        case $status:${copies[$expected]:-0} in
            Completed:0) echo "lost $key" ;;
            Completed:1) [[ $recorded == "$expected" && ${paths[$expected]} == /srv/"${key##*-}"/*/"$name" ]] || echo "misrecorded $key" ;;
            OutcomeUnknown:1 | *:0) ;;
            *:1) echo "arrived-although-$status $key" ;;
            *) echo "duplicated $key" ;;
        esac
        unset "paths[$expected]"
    done <<<"$jobs"
    for path in "${paths[@]}"; do echo "damaged-or-foreign $path"; done
}

# Up to 0.6.0, a new name is not flushed, so the two last files may be lost. `compare` then excuses exactly those.
report_loss() {
    differences >found
    sed --quiet '/^lost released-/p' found >excused
    diff excused found
    if [ -s excused ]; then
        say "$(waybill --version) has lost these files, which it records as delivered: $(cut -d' ' -f2 excused | sort | paste --serial --delimiters ' ')"
    else
        say "$(waybill --version) has lost no file"
    fi
}

compare() {
    touch excused
    differences >found
    diff <(sort excused) <(sort found) || fail "the record and the partners' folders differ"
    say "$(sql "SELECT count(*) FROM export_jobs WHERE status = 'Completed' AND delivery_key ~ '-(link|rename)$'") jobs are recorded as" \
        "delivered: none has lost its file, apart from $(wc --lines <excused) before the upgrade, and no file has arrived twice"
}

"$@"
