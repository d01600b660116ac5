#!/usr/bin/env bash
# The steps about the image, the Dockerfile and the Compose file, in the guest's Docker.
# shellcheck source=deploy/machine/guest/common.sh
. "$(dirname "$0")/common.sh"

engine() {
    sudo install -D -t /usr/local/lib/docker/cli-plugins /check/docker-compose
    sudo systemctl start docker
    say "started Docker $(docker version --format '{{.Server.Version}}'), with Compose $(docker compose version --short)"
}

# Tries the token $1 from outside the container, and delivers a file. The further arguments run a command in the host's container.
deliver() {
    curl --fail --silent --show-error --header "Authorization: Bearer $1" http://127.0.0.1:8470/v1/me
    shift
    await prints 'acme.* ready' "$@" waybill partner list
    "$@" waybill job create --destination acme --key first --scope label=first --as ada --wait --timeout 10min
    "$@" cat /var/lib/waybill/inbox/acme-first.csv | cmp - <(content first)
    [ "$("$@" stat --format %u /var/lib/waybill/inbox/acme-first.csv)" = 10001 ]
}

# As "The image" in docs/guides/operation/kubernetes.md says, with the guest's PostgreSQL on the engine's bridge.
image() {
    local image token bridge=172.17.0.1
    (cd /check && sha256sum --check --ignore-missing SHA256SUMS)
    image=$(docker load --input /check/waybill-*-image-*.tar | sed --quiet 's/^Loaded image: //p')
    say "loaded $image"
    create_database
    sudo pg_conftool set listen_addresses "localhost,$bridge"
    echo "host all all $bridge/16 scram-sha-256" | sudo tee --append /etc/postgresql/15/main/pg_hba.conf
    sudo systemctl restart postgresql@15-main

    sudo install -d -o 10001 setup partners
    docker run --rm -v "$PWD/setup:/setup" -e "WAYBILL_ADMIN_URL=${WAYBILL_ADMIN_URL/localhost/$bridge}" -e PGSSLMODE=prefer "$image" migrate --passwords /setup/passwords
    sudo install -o ada -m 600 setup/passwords passwords
    echo "ROWS=postgres://postgres:$PGPASSWORD@$bridge/postgres?sslmode=prefer" >>passwords
    local options=(--env-file passwords -e "WAYBILL_DATABASE_URL=postgres://$bridge/waybill?sslmode=prefer" -v waybill-data:/var/lib/waybill)
    docker run --rm "${options[@]}" --entrypoint mkdir "$image" inbox
    docker run --rm "${options[@]}" -v "$PWD/partners:/etc/waybill/partners" "$image" partner add acme --to /var/lib/waybill/inbox \
        --from-env ROWS "${query[@]}"

    docker run --detach --name host -p 127.0.0.1:8470:8470 --stop-timeout 90 "${options[@]}" \
        -e WAYBILL_HTTP_LISTEN=0.0.0.0:8470 -e WAYBILL_HTTP_TRUSTED_PROXIES=$bridge -v "$PWD/partners:/etc/waybill/partners:ro" "$image"
    await curl --fail --silent http://127.0.0.1:8470/readyz
    token=$(docker exec host waybill token create me --role admin --all-tenants --as me)
    deliver "$token" docker exec host
    docker stop host
    [ "$(docker wait host)" = 0 ]
    # The Compose file needs its port.
    sudo systemctl stop postgresql@15-main
    say "the image has delivered a file as user 10001, and has stopped cleanly"
}

# The guest can reach no registry, so these take the names of the official base images.
stand_ins() {
    docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' /check/debian.tar debian:bookworm-slim
    docker import /check/postgres.tar postgres-files
    cp -r /check/guest/stand-ins .
    cp /check/waybill_*.deb stand-ins
    DOCKER_BUILDKIT=1 docker build --target rust --tag "$(sed --quiet 's/^FROM \(rust:[^ ]*\).*/\1/p' /check/checkout/deploy/Dockerfile)" stand-ins
    DOCKER_BUILDKIT=1 docker build --target postgres --tag postgres:15 stand-ins
    say "made the stand-ins for the base images"
}

compose() {
    local commands command output compose=(docker compose -f deploy/compose.yml)
    cp -r /check/checkout .
    cd checkout
    mapfile -t commands < <(sed --quiet 's/^#   //p' deploy/compose.yml)
    # Each has a shell of its own, as in a new terminal. The last prints a token.
    for command in "${commands[@]}"; do output=$(bash -c "$command"); done
    say "the ${#commands[@]} commands in the Compose file's header have built the Dockerfile, started the host and created a token"

    local inside=("${compose[@]}" exec --no-TTY waybill sh -ac '. ./logins; exec "$@"' -)
    await curl --fail --silent http://127.0.0.1:8470/readyz
    "${inside[@]}" mkdir inbox
    "${inside[@]}" waybill partner add acme --to /var/lib/waybill/inbox "${query[@]}" \
        --from "postgres://postgres:$(sed --quiet 's/^POSTGRES_PASSWORD=//p' deploy/.env)@localhost/postgres"
    deliver "$output" "${inside[@]}"
    "${compose[@]}" stop
    [ "$(docker wait "$("${compose[@]}" ps --all --quiet waybill)")" = 0 ]
    say "the Compose file has delivered a file, and has stopped cleanly"
}

"$@"
