name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by a release

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  stage:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        stage: [unit, lint, integration, simulator, package]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version comes from the latest tag
      - uses: ./.github/actions/setup
        with:
          reference-files: ${{ secrets.REFERENCE_FILES_URL }}
      # Ubuntu has no clang-tidy-22. .ci/run installs it from LLVM's repository.
      - if: matrix.stage == 'lint'
        run: |
          key=/usr/share/keyrings/llvm.asc
          sudo curl -fsSL --retry 3 -o $key https://apt.llvm.org/llvm-snapshot.gpg.key
          echo "deb [signed-by=$key] https://apt.llvm.org/noble/ llvm-toolchain-noble-22 main" | sudo tee /etc/apt/sources.list.d/llvm.list
      - id: native
        uses: actions/cache@v5
        with:
          path: |
            build/site
            build/obj
          key: native-${{ matrix.stage }}-${{ hashFiles('ops/native.mk', 'ops/**/csrc/**', 'scripts/wheels/*', 'go.mod', '.github/actions/setup/*') }}
      # The key proves that the objects are current, but make compares times, and the checkout is newer.
      - if: steps.native.outputs.cache-hit == 'true'
        run: find build/obj -type f -exec touch -d "@$(date +%s)" {} +
      - run: .ci/run ${{ matrix.stage }}
