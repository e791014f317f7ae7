# The image of `kvfs server`: docker build --tag kvfs .
# The image with MinIO's command line: docker build --target minio --tag kvfs:minio .
# BASE needs Rust, a C compiler and the CA bundle of Debian. SLIM is the same release of Debian.
ARG BASE=rust:1.95-bookworm
ARG SLIM=debian:bookworm-slim
FROM ${BASE} AS build
WORKDIR /source
COPY . .
RUN cargo build --profile dist --locked --package kvfs \
 && install -D --strip target/dist/kvfs /image/usr/bin/kvfs \
 && ldd /image/usr/bin/kvfs | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory /image \
 && cp --parents /etc/ssl/certs/ca-certificates.crt /image \
 && install -D -m 644 LICENSE /image/usr/share/doc/kvfs/LICENSE \
 && cargo xtask notices > /image/usr/share/doc/kvfs/THIRD-PARTY-NOTICES \
 && install -d -o 10001 -g 0 -m 775 /image/data \
 && install -d -m 1777 /image/tmp \
 && rm -rf target

# Entrypoints and health checks that were written for MinIO need sh, bash, coreutils and curl.
# In MinIO's image, sh is bash. Older set-ups call its programs in /opt/bin.
FROM ${SLIM} AS minio
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates curl \
 && rm -rf /var/lib/apt/lists/* \
 && ln -s kvfs /usr/bin/minio \
 && ln -s kvfs /usr/bin/mc \
 && ln -s kvfs /usr/bin/docker-entrypoint.sh \
 && ln -s kvfs /usr/bin/wait-for-port \
 && ln -sf bash /usr/bin/sh \
 && ln -s /usr/bin /opt/bin \
 && install -d -m 777 /data
COPY --from=build /image/usr/bin/kvfs /usr/bin/kvfs
COPY --from=build /image/usr/share/doc/kvfs /usr/share/doc/kvfs
# Like MinIO's image, this one stays root, exposes one port, and has no health check of its own.
ENV KVFS_IMAGE_VOLUME=/data MC_CONFIG_DIR=/tmp/.mc
VOLUME /data
EXPOSE 9000
ENTRYPOINT ["minio"]
CMD ["server"]

# The last stage is the default target.
FROM scratch
COPY --from=build /image /
# The server begins as root, and becomes the owner of its data directory. Without capabilities it
# stays root, and can write /data through its group.
ENV PATH=/usr/bin KVFS_IMAGE_VOLUME=/data KVFS_DROP_ROOT=true
VOLUME /data
EXPOSE 9000 9002
HEALTHCHECK --interval=5s --start-period=1m CMD ["kvfs", "ready"]
ENTRYPOINT ["kvfs"]
CMD ["server"]
