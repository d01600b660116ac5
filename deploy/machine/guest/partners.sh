#!/usr/bin/env bash
# The steps about two partners on the guest's own OpenSSH. Each is named after its method of publishing, link or rename.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

# The partner `rename` empties its inbox at each boot, before Waybill can connect. So a file that is sent again after a
# power cut finds its name free, and shows as a second copy.
collect_at_boot() {
    sudo mkdir /srv/rename/collected /etc/systemd/system/ssh.service.d
    sudo tee /etc/systemd/system/ssh.service.d/collect.conf <<'END'
[Service]
ExecStartPre=find /srv/rename/inbox -name *.csv -exec mv --backup=numbered --target-directory=/srv/rename/collected {} +
ExecStartPre=sync --file-system /srv/rename
END
    sudo systemctl daemon-reload
}

add_partner() {
    sudo install -d -o partner "/srv/$1/inbox"
    sudo waybill-admin partner add "$1" --to "sftp://partner@127.0.0.1/srv/$1/inbox" --key-file /etc/waybill/partner.key \
        --host-key "$(host_key)" --publish-by "$1" --file-name '{key}.csv' \
        --publishes-whole yes --one-name-space yes --may-remove-temporaries yes --from-env ROWS "${query[@]}" "${@:2}"
}

add() {
    sudo useradd --create-home partner
    ssh-keygen -q -t ed25519 -N '' -f partner.key
    sudo install -D -m 644 partner.key.pub ~partner/.ssh/authorized_keys
    sudo install -o waybill -m 600 partner.key /etc/waybill
    add_partner link --keeps 7d
    add_partner rename --collects yes
    collect_at_boot
    await holds 'count(*) = 2 FROM destinations'
    say "added two SFTP partners"
    deliver first
    sync
}

deliver() {
    local partner
    for partner in link rename; do
        create_job $partner "$1-$partner" --wait --timeout 15min
        content "$1-$partner" | sudo cmp - "/srv/$partner/inbox/$1-$partner.csv"
    done
    say "$(waybill --version) has delivered a file by hard link and one by rename"
}

"$@"
