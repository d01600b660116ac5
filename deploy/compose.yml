# It uses a Linux host's network, and listens on its loopback only. `make machine-check` runs it with stand-ins for the base images.
# From the repository's root, with a password of your own:
#   (umask 077; echo POSTGRES_PASSWORD=letters-and-digits >deploy/.env)
#   docker compose -f deploy/compose.yml up --detach
#   docker compose -f deploy/compose.yml exec waybill sh -ac '. ./logins; waybill token create me --role admin --all-tenants --as me'
services:
  postgres:
    image: postgres:15
    environment:
      POSTGRES_DB: waybill
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it in deploy/.env}
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["database:/var/lib/postgresql/data"]
    restart: unless-stopped
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 2s, retries: 30 }
  migrate:
    build: &build { context: .., dockerfile: deploy/Dockerfile }
    network_mode: host
    command: migrate --passwords logins
    environment:
      WAYBILL_ADMIN_URL: postgres://postgres:${POSTGRES_PASSWORD}@localhost/waybill
    volumes: ["data:/var/lib/waybill"]
    depends_on: { postgres: { condition: service_healthy } }
  waybill:
    build: *build
    network_mode: host
    entrypoint: ["sh", "-ac", ". ./logins; exec waybill serve"]
    volumes: ["data:/var/lib/waybill", "partners:/etc/waybill/partners"]
    restart: unless-stopped
    stop_grace_period: 90s
    depends_on: { migrate: { condition: service_completed_successfully } }
volumes: { database: {}, data: {}, partners: {} }
