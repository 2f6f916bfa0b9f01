name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.read.outputs.version }}
    steps:
      - uses: actions/checkout@v5
      - id: read
        run: |
          version=$(python3 python/version.py "$GITHUB_REF_NAME")
          echo "version=$version" >>"$GITHUB_OUTPUT"

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml
    secrets: inherit

  wheel:
    needs: version
    runs-on: ubuntu-24.04
    container: debian:forky # it has g++ 16, and the licences of the libraries that the wheel includes
    timeout-minutes: 90
    steps:
      - run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends ca-certificates git g++ make python3-pip python3-venv libjpeg-dev
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
        env:
          DEBIAN_FRONTEND: noninteractive
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --quiet --upgrade pip twine
          echo "$RUNNER_TEMP/venv/bin" >>"$GITHUB_PATH"
      - run: make tarball venv && scripts/ci/wheelcheck.sh
      - run: scripts/setup/pypicheck.sh mp_trainer-*.whl
      - uses: actions/upload-artifact@v6
        with:
          name: release
          if-no-files-found: error
          path: |
            mp_trainer-*.whl
            mp-*.tar.gz

  image:
    needs: [version, ci, wheel]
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
    env:
      REGISTRY: ${{ vars.IMAGE_REGISTRY || 'ghcr.io' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false # the build copies .git
      - uses: ./.github/actions/free-disk
      # Only GitHub's own registry gets GitHub's token.
      - uses: docker/login-action@v4
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ secrets.IMAGE_REGISTRY_USER || github.actor }}
          password: ${{ secrets.IMAGE_REGISTRY_TOKEN || env.REGISTRY == 'ghcr.io' && github.token || '' }}
      - env:
          VERSION: ${{ needs.version.outputs.version }}
          DEVICE: ${{ matrix.device }}
          GPU: ${{ matrix.gpu }}
        run: |
          image="$REGISTRY/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$DEVICE"
          docker build -f deploy/Dockerfile --build-arg GPU="$GPU" --label "org.opencontainers.image.version=$VERSION" -t "$image" .
          docker run --rm "$image" version | grep -F "$VERSION"
          docker push "$image"

  publish:
    needs: [ci, wheel, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: scripts/setup/publish.sh "$GITHUB_REF_NAME" mp_trainer-*.whl mp-*.tar.gz
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
