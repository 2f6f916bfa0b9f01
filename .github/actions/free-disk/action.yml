name: Free disk space
description: Removes unused SDKs. A runner guarantees only 14 GB, and CUDA alone needs 9 GB while it is unpacked.
runs:
  using: composite
  steps:
    - run: |
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
        df -h .
      shell: bash
