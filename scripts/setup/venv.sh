#!/usr/bin/env bash
# Makes DIR/bin/python: this machine's python3 with the torch that libtorch comes from, numpy and safetensors, for the
# comparisons with PyTorch. Does nothing when DIR has them already.
#
#   scripts/setup/venv.sh DIR SITE     SITE holds torch, as scripts/libtorch.sh lays it
#
# torch itself is there already; what it imports is fetched, some 100 MB on disk. Its CUDA libraries, 2 GB, are of use to a
# GPU only. Where they are missing, empty libraries take their names, and Python looks symbols up when they are called: on a
# CPU none of them is. Where they are there, triton is fetched too, with which torch.compile writes kernels for a GPU.
#
# Exit status 3: this python3 cannot, because SITE was made for another one.
set -euo pipefail

dir=$1
site=$(realpath "$2")
torch=2.11.0 triton=3.6.0 # which torch's metadata requires
missing=$(ldd "$site/torch/lib/libtorch_python.so" | awk '/not found/ { print $1 }' | sort -u)
works="import numpy, safetensors, setuptools, torch; assert torch.__version__.split('+')[0] == '$torch'"
if [ -z "$missing" ]; then works="import triton; $works"; fi
if "$dir/bin/python" -c "$works" 2>/dev/null; then
	echo "$dir has torch $torch, numpy and safetensors"
	exit 0
fi
python=$(python3 -c 'import sys; print(sys.executable)')
tag=$("$python" -c 'import sys; print("cpython-%d%d" % sys.version_info[:2])')
if ! compgen -G "$site/torch/_C.$tag-*.so" >/dev/null; then
	echo "scripts/setup/venv.sh: $site/torch has no module for $tag: use the Python of .python-version, and remove $site if an older one downloaded it" >&2
	exit 3
fi
echo "downloading numpy, safetensors and the dependencies of torch"
if [ -n "$(ls -A "$dir" 2>/dev/null)" ] && ! { [ -d "$dir/site" ] && [ -d "$dir/empty" ]; }; then
	echo "scripts/setup/venv.sh: $dir is not an environment that this script made: choose a new folder" >&2
	exit 1
fi
rm -rf "$dir"
mkdir -p "$dir/bin" "$dir/site" "$dir/empty"
"$python" "$(dirname "$0")/../../python/fetch.py" pip install --quiet --only-binary=:all: --no-compile --target "$dir/site" \
	-r "$(dirname "$0")/../requirements/venv.txt" \
	$([ -n "$missing" ] || echo "triton==$triton")
for name in $missing; do
	echo | g++ -shared -x c++ - -Wl,-soname,"$name" -o "$dir/empty/$name"
done
cat >"$dir/site/sitecustomize.py" <<'PY'
import atexit, ctypes, gc, os, sys

# Collections during the import of torch and at the exit take a quarter of a short script's time.
gc.set_threshold(100_000)
atexit.register(gc.freeze)

_empty = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "empty")
if os.listdir(_empty):
    sys.setdlopenflags(os.RTLD_LAZY)
    for _name in sorted(os.listdir(_empty)):
        ctypes.CDLL(os.path.join(_empty, _name), mode=os.RTLD_GLOBAL)
PY
# Compiled modules are kept, whatever the environment says: torch has a thousand, and without them takes seconds to import.
cat >"$dir/bin/python" <<SH
#!/bin/sh
here=\$(dirname "\$(dirname "\$(readlink -f "\$0")")")
PYTHONPATH="\$here/site:$site" PYTHONDONTWRITEBYTECODE= PYTHONPYCACHEPREFIX="\$here/compiled" exec "$python" "\$@"
SH
chmod +x "$dir/bin/python"
"$dir/bin/python" -c "$works"
