#!/bin/sh
# Usage: link.sh OUT.o STUBS.c [LINKER_FLAG | OBJECT | ARCHIVE]...
#
# Links the product into one object that cannot reach the machine. Each function that it imports is
# simulated (interfaces.h), only computes (unchanged.txt), or becomes a stub that ends the run.
set -eu
here=$(dirname "$0") out=$1 stubs=$2
shift 2
trap 'rm -f "$out.whole" "$out.names"' EXIT

wraps=$(sed -En '/^#/d; s/.*(SIMULATED|FORTIFIED)\((\w+).*/--wrap=\2/p' "$here/interfaces.h")
# shellcheck disable=SC2086
ld -r -T "$here/product.ld" $wraps -o "$out.whole" --start-group "$@" --end-group

others=$(nm -u "$out.whole" | awk '{ print $2 }' | grep -vxE "$(grep -v '^#' "$here/unchanged.txt")")
echo "main product_main" >"$out.names"
echo '#include "test/sim/system/system.h"' >"$stubs"
for name in $others; do
    echo "$name stub_$name" >>"$out.names"
    echo "void stub_$name(void) { system_lacks(\"$name\"); }" >>"$stubs"
done
objcopy --redefine-syms="$out.names" "$out.whole" "$out"
