# Builds the packages, and writes them to ./dist:
#
#   docker build --output dist .
#
# BASE is Debian 12 with gcc and Rust 1.95 or newer. ARCH is amd64 or arm64; the default is that of this machine.
# CARGO_BUILD_JOBS is the number of compilers that run at once; the default is one for each CPU. Each needs up to 2 GB.
ARG BASE=rust:1.95-bookworm

FROM $BASE AS build
ARG ARCH
ARG CARGO_BUILD_JOBS
WORKDIR /overlay
COPY . .
RUN cargo xtask package ${ARCH:+--arch $ARCH} && mkdir /dist && cd target/package && cp *.deb *.rpm *.tar.xz /dist

FROM scratch
COPY --from=build /dist /
