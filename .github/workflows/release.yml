name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  wheel:
    runs-on: ubuntu-22.04 # the wheel needs at least the glibc that it is built with
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: make tarball venv && scripts/ci/wheelcheck.sh
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes mp_trainer-*.whl mp-*.tar.gz
        env:
          GH_TOKEN: ${{ github.token }}

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    strategy:
      matrix:
        include:
          - { device: cpu, gpu: "" }
          - { device: gpu, gpu: "1" }
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.IMAGE_REGISTRY }}
          username: ${{ secrets.IMAGE_REGISTRY_USER || github.actor }}
          password: ${{ secrets.IMAGE_REGISTRY_TOKEN || github.token }}
      - env:
          REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          DEVICE: ${{ matrix.device }}
          GPU: ${{ matrix.gpu }}
        run: |
          image="${REGISTRY:?set the repository variable IMAGE_REGISTRY}/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$DEVICE"
          docker build -f deploy/Dockerfile --build-arg GPU="$GPU" -t "$image" .
          docker push "$image"
