# syntax=docker/dockerfile:1
# mp, the libraries that it loads, and nothing else: no shell, no Python, no package manager.
#
#   docker build -f deploy/Dockerfile -t mp:cpu .                     for CPUs
#   docker build -f deploy/Dockerfile --build-arg GPU=1 -t mp:gpu .   with CUDA 13 and cuDNN, for NVIDIA GPUs
#
# Every input is pinned: Go and GCC by their tags (or GO=golang:...@sha256:...), Debian's packages by the date of a snapshot, libtorch and
# CUDA by scripts/wheels/, and Go modules by go.sum.
ARG GO=golang:1.27.5-trixie
ARG GCC=gcc:16.2.0-trixie

FROM ${GO} AS go

FROM ${GCC} AS libtorch
ARG SNAPSHOT=20270101T000000Z
RUN if [ -n "$SNAPSHOT" ]; then \
        rm -f /etc/apt/sources.list.d/* && \
        printf 'deb [check-valid-until=no] http://snapshot.debian.org/archive/debian/%s trixie main\n' "$SNAPSHOT" >/etc/apt/sources.list; \
    fi && \
    apt-get update -qq && \
    apt-get install -y -qq --no-install-recommends make python3 python3-pip libjpeg62-turbo-dev ca-certificates libibverbs1 ibverbs-providers && \
    rm -rf /var/lib/apt/lists/*
WORKDIR /opt/mp
ENV PIP_NO_CACHE_DIR=1
# Only what the download needs, so that other edits do not repeat it.
COPY scripts/wheels scripts/wheels
COPY scripts/libtorch.sh scripts/rootfs.sh scripts/
COPY python/fetch.py python/
COPY python/mp_trainer/wheels.py python/mp_trainer/
ARG GPU=
# /libtorch consists of hard links, which take no space in the layer that has their files.
RUN for part in libtorch ${GPU:+gpu}; do scripts/libtorch.sh build/site $part && cp scripts/wheels/$part.txt build/site/ || exit; done && \
    scripts/rootfs.sh /libtorch libtorch

FROM libtorch AS build
COPY --from=go /usr/local/go /usr/local/go
ENV PATH=/usr/local/go/bin:$PATH
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG GPU=
ENV GOFLAGS="-trimpath -gcflags=all=-dwarf=false" GOCACHE=/tmp/go-build
RUN make "GPU=$GPU" && \
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || echo 0) scripts/rootfs.sh /rootfs program && \
    rm -rf build/cuda build/obj /tmp/go-build

FROM scratch
COPY --from=libtorch /libtorch /
COPY --from=build /rootfs /
# NVIDIA_VISIBLE_DEVICES stays unset: where NVIDIA's runtime is the default, it would give GPUs to containers that request none.
ENV NVIDIA_DRIVER_CAPABILITIES=compute,utility
# The driver may be mounted without being registered with the dynamic loader: by GKE, and from a RHEL or Amazon Linux host.
ENV LD_LIBRARY_PATH=/usr/local/nvidia/lib64:/usr/lib64
USER 65532:65532
ENTRYPOINT ["/usr/bin/mp"]
