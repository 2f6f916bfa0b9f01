# syntax=docker/dockerfile:1
# mp, the libraries that it loads, and nothing else: no shell, no Python, no package manager.
#
#   docker build -f deploy/Dockerfile -t mp:cpu .                     for CPUs
#   docker build -f deploy/Dockerfile --build-arg GPU=1 -t mp:gpu .   with CUDA 13 and cuDNN, for NVIDIA GPUs
#
# What goes in has a version: Go by its tag (put a digest behind it where your registry has one: GO=golang:...@sha256:...),
# Debian's packages by the day of its archive, libtorch and CUDA by scripts/libtorch.sh, Go modules by go.sum. Times of files
# are those of the last commit.
ARG GO=golang:1.26.8-bookworm

FROM ${GO} AS build
ARG SNAPSHOT=20261101T000000Z
RUN rm -f /etc/apt/sources.list.d/* && \
    printf 'deb [check-valid-until=no] http://snapshot.debian.org/archive/debian/%s bookworm main\n' "$SNAPSHOT" >/etc/apt/sources.list && \
    apt-get update -qq && \
    apt-get install -y -qq --no-install-recommends g++ make python3 python3-pip libjpeg62-turbo-dev ca-certificates && \
    rm -rf /var/lib/apt/lists/*
WORKDIR /opt/mp
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG GPU=
ENV GOFLAGS="-trimpath -gcflags=all=-dwarf=false"
RUN make "GPU=$GPU"
RUN SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || echo 0) scripts/rootfs.sh /rootfs

FROM scratch
COPY --from=build /rootfs /
ENV NVIDIA_VISIBLE_DEVICES=all NVIDIA_DRIVER_CAPABILITIES=compute,utility
# GKE mounts the driver here, and does not register it with the dynamic loader.
ENV LD_LIBRARY_PATH=/usr/local/nvidia/lib64
USER 65532:65532
ENTRYPOINT ["/usr/bin/mp"]
