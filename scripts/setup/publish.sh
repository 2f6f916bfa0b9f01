#!/usr/bin/env bash
# Creates the GitHub release of a tag. Its notes and its copy of the GPU notebook link to the wheel. It runs in the release workflow.
#
#   scripts/setup/publish.sh TAG WHEEL FILE...
set -euo pipefail

tag=$1 wheel=$2
url=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$tag/${wheel##*/}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

notebook=$work/gpu_check.ipynb
sed 's|"wheel = None|"wheel = \\"'"$url"'\\"|' "$(dirname "$0")/../../examples/gpu_check.ipynb" >"$notebook"
notes="Install it in a virtual environment:

    pip install $url

To test it on a GPU, open gpu_check.ipynb in Colab or Jupyter."

prerelease=true
if [[ $tag =~ ^v[0-9.]+$ ]]; then prerelease=false; fi
gh release create "$tag" --notes "$notes" --generate-notes --prerelease="$prerelease" "${@:2}" "$notebook"
