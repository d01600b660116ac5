# Untested: no container engine has built this. From the repository's root:
#   docker build -f deploy/Dockerfile -t waybill .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN make package

FROM debian:bookworm-slim
COPY --from=build /source/target/package/*.deb /tmp/
RUN apt-get update && apt-get install -y --no-install-recommends /tmp/*.deb && rm -rf /tmp/*.deb /var/lib/apt/lists
USER waybill
WORKDIR /var/lib/waybill
VOLUME /var/lib/waybill
ENV WAYBILL_CONFIG=/etc/waybill/waybill.toml
ENTRYPOINT ["waybill"]
CMD ["serve"]
