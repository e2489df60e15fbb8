# Build from the repository root: docker build -f deploy/Dockerfile -t meshwork .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN CARGO_PROFILE_RELEASE_DEBUG=false cargo build --release --locked --bin meshwork

FROM debian:bookworm-slim
# tini reaps the processes that job commands leave behind. The certificates are needed for sslmode=verify-full.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates tini tzdata \
 && rm -r /var/lib/apt/lists/*
# A new volume inherits the owner and mode of the directory on which it is mounted.
RUN groupadd --gid 10001 meshwork \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/meshwork --shell /usr/sbin/nologin meshwork \
 && install -d -o meshwork -g meshwork -m 0700 /var/lib/meshwork /etc/meshwork
COPY --from=build /src/target/release/meshwork /usr/local/bin/
USER 10001:10001
WORKDIR /var/lib/meshwork
EXPOSE 7946/udp 7946/tcp 7947/tcp
HEALTHCHECK --interval=10s --timeout=6s --start-period=20s CMD ["meshwork", "status"]
# With -s, tini also works where it is not process 1.
ENTRYPOINT ["tini", "-s", "--", "meshwork"]
CMD ["node"]
