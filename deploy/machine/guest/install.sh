#!/usr/bin/env bash
# The steps that follow docs/guides/operation/install.md.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

# Installs the package /check/$1, or else this checkout's.
install_package() (
    cd /check
    sha256sum --check --ignore-missing SHA256SUMS
    # shellcheck disable=SC2086 # It may be a pattern.
    sudo DEBIAN_FRONTEND=noninteractive apt-get install --yes --option Dpkg::Options::=--force-confold ./${1:-waybill_*.deb}
)

first() {
    install_package "$@"
    say "installed $(waybill --version)"
    create_database
    sudo --preserve-env=WAYBILL_ADMIN_URL waybill migrate --passwords /etc/waybill/environment
    sql "CREATE ROLE shop LOGIN PASSWORD 'secret'"
    echo "ROWS='postgres://shop:secret@localhost/postgres'" | sudo tee --append /etc/waybill/environment
    sudo sed --in-place '/^listen = /a corrections = true' /etc/waybill/waybill.toml
    sudo systemctl enable --now waybill
    # Up to 0.6.0, the unit counts as started before the host is ready.
    if [ "$(systemctl show --value --property Type waybill)" = simple ]; then await curl --fail --silent http://127.0.0.1:8470/readyz; fi
    sudo waybill-admin doctor
    say "the database is set up, and the service passes the doctor"
}

upgrade() {
    local before
    before=$(waybill --version)
    sudo systemctl stop waybill
    pg_dump --file backup.sql "$WAYBILL_ADMIN_URL"
    install_package
    [ "$(waybill --version)" != "$before" ]
    [ "$(systemctl show --value --property ActiveState waybill)" = inactive ]
    waybill migrate --admin-url "$WAYBILL_ADMIN_URL"
    sudo systemctl start waybill
    sudo waybill-admin status
    say "upgraded from $before to $(waybill --version)"
}

"$@"
