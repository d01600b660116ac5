# Stand-ins for the official images that deploy/Dockerfile and deploy/compose.yml name.
FROM debian:bookworm-slim AS rust
COPY waybill_*.deb /built/
COPY make /usr/local/bin/
RUN ln -s /usr/bin/true /usr/local/bin/rustup

FROM postgres-files AS postgres
ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin PGDATA=/var/lib/postgresql/data
COPY start-postgres /
RUN install -d -o postgres -m 700 $PGDATA /run/postgresql
USER postgres
STOPSIGNAL SIGINT
ENTRYPOINT ["/start-postgres"]
