#!/usr/bin/env bash
# The steps about the package's units under systemd.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

config=/etc/waybill/waybill.toml
property() { systemctl show --value --property "$2" "$1"; }

# The log of the running host, without that of earlier ones.
host_log() { journalctl --unit waybill --output cat "$@" "_PID=$(property waybill MainPID)" "_SYSTEMD_INVOCATION_ID=$(property waybill InvocationID)"; }

readiness() {
    sudo systemctl stop waybill
    [ "$(property waybill Result)" = success ]
    sudo systemctl start waybill
    curl --fail --silent --show-error http://127.0.0.1:8470/readyz
    sudo waybill-admin doctor
    say "the host is ready, and passes the doctor, as soon as systemctl start returns"
}

reload() {
    local host
    host=$(property waybill MainPID)
    cp $config sound.toml
    echo 'not a setting' | sudo tee --append $config
    if sudo systemctl reload waybill; then fail "systemctl reload has accepted a faulty configuration"; fi
    sudo kill -HUP "$host"
    await prints 'configuration not reloaded' host_log

    # A host warns of this change, because it needs a restart.
    printf '[worker]\nconcurrency = 7\n' | cat sound.toml - | sudo tee $config
    sudo systemctl reload waybill
    await prints 'configuration reloaded' host_log
    [ "$(property waybill MainPID)" = "$host" ]
    sudo cp sound.toml $config
    sudo systemctl reload waybill
    say "systemctl reload refuses a faulty configuration, and the host reads a sound one"
}

# `reload` has made the host log at each level.
journal() {
    host_log >all.log
    host_log --priority warning >warnings.log
    host_log --priority err >errors.log
    grep 'INFO.*configuration reloaded' all.log
    grep 'WARN.*only when the host is restarted' warnings.log
    grep 'ERROR.*configuration not reloaded' warnings.log
    if grep --word-regexp INFO warnings.log; then fail "journalctl -p warning shows INFO lines"; fi
    grep 'ERROR.*configuration not reloaded' errors.log
    if grep --word-regexp WARN errors.log; then fail "journalctl -p err shows WARN lines"; fi
    say "journalctl -p warning shows the WARN and ERROR lines, and no INFO line"
}

# From 0.0, the safest, to 10.0.
exposure() { systemd-analyze security --no-pager "$1" | grep --only-matching --perl-regexp 'Overall exposure level for \S+ \K[0-9]+\.[0-9]'; }

# As docs/guides/operation/retention.md sets it up.
purge() {
    local of_service of_purge
    printf '[retention]\nhistory = "400 days"\nevents = "30 days"\nidempotency_keys = "30 days"\n' | sudo tee --append $config
    echo "WAYBILL_ADMIN_URL='$WAYBILL_ADMIN_URL'" | sudo sh -c 'umask 077; cat >/etc/waybill/admin-environment'
    sudo systemctl enable --now waybill-purge.timer
    # It is a oneshot, so this fails if the purge does.
    sudo systemctl start waybill-purge.service
    journalctl --unit waybill-purge --output cat
    of_service=$(exposure waybill.service)
    of_purge=$(exposure waybill-purge.service)
    say "the purge has run; systemd rates its exposure $of_purge, and the service's $of_service"
    ((10#${of_purge/./} <= 10#${of_service/./} + 5))
}

# Expects `partner add`, with the arguments after $1, to fail with a message that names the unit's setting $1.
is_refused() {
    local message
    if message=$(sudo waybill-admin partner add "${@:2}" --from-env ROWS "${query[@]}" 2>&1); then fail "partner add has accepted what the service cannot reach"; fi
    [[ $message == *"$1"* ]]
}

# The account waybill owns all these paths, so only the unit keeps the service from them.
restrictions() {
    local -A inboxes=([bob]=/home/bob/inbox [carol]=/usr/local/inbox)
    local partner
    sudo install -d -o waybill "${inboxes[@]}"
    sudo install -o waybill -m 600 partner.key /home/bob
    is_refused ProtectHome bob --to "${inboxes[bob]}"
    is_refused ProtectHome dave --to sftp://partner@127.0.0.1/srv/link/inbox --key-file /home/bob/partner.key --host-key "$(host_key)"
    is_refused "ReadWritePaths=${inboxes[carol]}" carol --to "${inboxes[carol]}"
    say "partner add refuses a directory and a key in /home, and a directory in /usr, and names the unit's settings"

    printf '[Service]\nProtectHome=no\nReadWritePaths=%s\n' "${inboxes[carol]}" |
        sudo install -D -m 644 /dev/stdin /etc/systemd/system/waybill.service.d/override.conf
    sudo systemctl daemon-reload
    sudo systemctl restart waybill
    for partner in "${!inboxes[@]}"; do
        sudo waybill-admin partner add "$partner" --to "${inboxes[$partner]}" --file-name '{key}.csv' --from-env ROWS "${query[@]}"
        await holds "EXISTS (SELECT FROM destinations WHERE name = '$partner')"
        create_job "$partner" "$partner" --wait --timeout 10min
        content "$partner" | sudo cmp - "${inboxes[$partner]}/$partner.csv"
    done
    say "with those settings in a drop-in, both directories get their files"
}

"$@"
