# No container engine has built this. `make package-check` runs its account, variables and entry point in a new Debian root.
# From the repository's root:
#   docker build -f deploy/Dockerfile -t waybill .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN make package

FROM debian:bookworm-slim
# Kubernetes can tell that a user is not root only by its number.
RUN groupadd --gid 10001 waybill && useradd --uid 10001 --gid 10001 --home-dir /var/lib/waybill --shell /usr/sbin/nologin waybill
COPY --from=build /source/target/package/*.deb /tmp/
RUN apt-get update && apt-get install -y --no-install-recommends /tmp/*.deb && rm -rf /tmp/*.deb /var/lib/apt/lists
USER 10001:10001
WORKDIR /var/lib/waybill
VOLUME /var/lib/waybill
ENV WAYBILL_CONFIG=/etc/waybill/waybill.toml
# To listen there, set WAYBILL_HTTP_LISTEN=0.0.0.0:8470, with a certificate or WAYBILL_HTTP_TRUSTED_PROXIES.
EXPOSE 8470
ENTRYPOINT ["waybill"]
CMD ["serve"]
