#!/bin/bash
# image.sh NAME PROGRAM[=NAME]...: makes an image of busybox and some of this machine's programs, with their libraries.
set -euo pipefail
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
chmod 755 "$root"
mkdir "$root/bin" "$root/tmp"
cp "$(command -v busybox)" "$root/bin"
busybox --list | grep -vx busybox | (cd "$root/bin" && xargs -n 1 ln -s busybox)
for word in "${@:2}"; do
    program=$(command -v "${word%=*}")
    cp "$program" "$root/bin/$(basename "${word#*=}")"
    # A script has none.
    { ldd "$program" 2> /dev/null | grep -o '/[^ ]*' || true; } | xargs -r cp --parents --dereference --target-directory "$root"
done
tar -c -C "$root" . | docker import - "$1"
