name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # One job per target, because together they exceed a job's six hours.
  targets:
    runs-on: ubuntu-24.04
    outputs:
      list: ${{ steps.list.outputs.list }}
    steps:
      - uses: actions/checkout@v5
      # Speed ratios need an idle machine, which a shared runner is not.
      - id: list
        run: echo "list=$(scripts/ci/nightly.sh --list | jq -Rc 'split(" ") - ["speed-check", "ratios"]')" >>"$GITHUB_OUTPUT"

  check:
    needs: targets
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.targets.outputs.list) }}
    env:
      TARGET: ${{ matrix.target }}
      FUZZTIME: 3m
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          reference-files: ${{ secrets.REFERENCE_FILES_URL }}
      - if: startsWith(matrix.target, 'install-')
        uses: mamba-org/setup-micromamba@v2
      - if: ${{ !startsWith(matrix.target, 'install-') }}
        run: make
      - run: scripts/ci/nightly.sh "$TARGET"
      - if: always()
        run: cat build/nightly.md >>"$GITHUB_STEP_SUMMARY"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: build/nightly/
