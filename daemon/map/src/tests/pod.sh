#!/bin/sh
# Stands in for a container runtime, as process 1 of new namespaces.
# Usage: pod.sh ROOT WORKDIR [rw|ro SOURCE TARGET]... -- COMMAND...
set -eu
root=$1 workdir=$2
shift 2
mkdir -p "$root/proc" "$root/dev" "$root/tmp" "$root/sys/fs/cgroup"
ln -s /proc/self/fd "$root/dev/fd"
ln -s fd/1 "$root/dev/stdout"
: > "$root/dev/null"
mount --bind /dev/null "$root/dev/null"
mount -t proc proc "$root/proc"
for top in usr lib lib64; do
    if [ -L /$top ]; then cp -P /$top "$root"; elif [ -d /$top ]; then mkdir "$root/$top"; mount --rbind /$top "$root/$top"; fi
done
while [ "$1" != -- ]; do
    if [ -f "$2" ]; then mkdir -p "$root${3%/*}"; : > "$root$3"; else mkdir -p "$2" "$root$3"; fi
    mount --bind "$2" "$root$3"
    [ "$1" = rw ] || mount -o remount,bind,ro "$root$3"
    shift 3
done
shift
exec unshare --map-user=1000 --map-group=1000 --root="$root" --wd="$workdir" /usr/bin/env PATH="$IMAGE_PATH" "$@"
