name: Set up
description: Prepares a runner for the tests, and installs the build tools and the reference files.
inputs:
  reference-files:
    description: The URL of a .tar.gz with the content of MPTEST_SHARED, which cannot be committed.
    required: false
runs:
  using: composite
  steps:
    - uses: ./.github/actions/free-disk
    # Tests give their processes other host names and small disks in user namespaces, which Ubuntu restricts.
    - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    # The runner's own g++ is too old. clang-tidy reads the system's jpeglib.h.
    - uses: mamba-org/setup-micromamba@v3
    - run: |
        micromamba create -y -q -p "$RUNNER_TEMP/gcc" -c conda-forge gxx=16 conda-gcc-specs libjpeg-turbo
        mkdir "$RUNNER_TEMP/compilers"
        ln -s "$RUNNER_TEMP"/gcc/bin/{gcc,g++} "$RUNNER_TEMP/compilers/"
        echo "$RUNNER_TEMP/compilers" >>"$GITHUB_PATH"
        sudo apt-get update -qq && sudo apt-get install -y -qq libjpeg-dev
      shell: bash
    - run: |
        if [ -z "$URL" ]; then
          echo "::warning::The tests of reference files are skipped, because the secret REFERENCE_FILES_URL is not set."
          exit 0
        fi
        mkdir "$RUNNER_TEMP/shared"
        curl -fsSL "$URL" | tar -xzC "$RUNNER_TEMP/shared"
        echo "MPTEST_SHARED=$RUNNER_TEMP/shared" >>"$GITHUB_ENV"
      shell: bash
      env:
        URL: ${{ inputs.reference-files }}
