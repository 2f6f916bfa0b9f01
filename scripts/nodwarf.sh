#!/bin/sh
# The -toolexec of make's Go builds: compiles mp's packages without debug information, which the linker would discard.
#
# Unlike -gcflags, this keeps the keys of Go's build cache, so plain go commands reuse the results. That is also why other
# packages keep their debug information: their cache entries serve the user's other projects.
tool=$1
shift
case "${tool##*/} ${TOOLEXEC_IMPORTPATH:-}" in
"compile mp" | "compile mp/"*) exec "$tool" -dwarf=false "$@" ;;
*) exec "$tool" "$@" ;;
esac
