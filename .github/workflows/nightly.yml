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
      NEEDS_ROOT: ${{ matrix.target == 'kube-check' || matrix.target == 'slurm-check' }}
      PROCTRACK: linuxproc # slurm-check's two nodes would share one systemd scope under cgroup v2
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # upgrade-check builds an earlier release
      - uses: ./.github/actions/setup
        with:
          reference-files: ${{ secrets.REFERENCE_FILES_URL }}
      - if: matrix.target == 'slurm-check'
        run: sudo apt-get install -y -qq slurm-wlm munge
      - if: matrix.target == 'kube-check'
        run: sudo apt-get install -y -qq iproute2
      - if: ${{ !startsWith(matrix.target, 'install-') }}
        run: make
      - if: env.NEEDS_ROOT != 'true'
        run: scripts/ci/nightly.sh "$TARGET"
      # sudo resets PATH, which selects Go and Python.
      - if: env.NEEDS_ROOT == 'true'
        run: sudo --preserve-env env "PATH=$PATH:/usr/sbin" scripts/ci/nightly.sh "$TARGET"
      - if: always()
        run: cat build/nightly.md >>"$GITHUB_STEP_SUMMARY"
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.target }}
          path: build/nightly/
