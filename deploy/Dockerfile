# `make dist` reads the last stage, and makes that image without an engine.
# `make machine-check` builds this with stand-ins for both base images, so the compiling in the first stage is untested.
# From the repository's root, with BuildKit:
#   docker build -f deploy/Dockerfile -t waybill .
FROM rust:1.100-bookworm AS build
RUN rustup target add wasm32-unknown-unknown
WORKDIR /source
COPY . .
# The caches outlive a change of the sources, so only the changed crates are compiled again.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/source/target,sharing=locked \
    make package && cp target/package/*.deb /

FROM debian:bookworm-slim
# Kubernetes can tell that a user is not root only by its number.
RUN groupadd --gid 10001 waybill && useradd --uid 10001 --gid 10001 --home-dir /var/lib/waybill --shell /usr/sbin/nologin waybill
COPY --from=build /*.deb /tmp/
RUN apt-get update && apt-get install -y --no-install-recommends /tmp/*.deb && rm -rf /tmp/*.deb /var/lib/apt/lists
USER 10001:10001
WORKDIR /var/lib/waybill
VOLUME /var/lib/waybill
ENV WAYBILL_CONFIG=/etc/waybill/waybill.toml
# To listen there, set WAYBILL_HTTP_LISTEN=0.0.0.0:8470, with a certificate or WAYBILL_HTTP_TRUSTED_PROXIES.
EXPOSE 8470
ENTRYPOINT ["waybill"]
CMD ["serve"]
