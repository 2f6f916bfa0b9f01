name: Set up
description: Installs the compilers and headers that make needs, and the reference files of the tests.
inputs:
  reference-files:
    description: The URL of a .tar.gz with the content of MPTEST_SHARED, which cannot be committed.
    required: false
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - run: sudo apt-get update -qq && sudo apt-get install -y -qq libjpeg-dev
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
