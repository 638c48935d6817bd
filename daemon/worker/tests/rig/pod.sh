#!/bin/sh
# Stands in for a container runtime, as process 1 of new namespaces.
# Usage: pod.sh IMAGE CONTAINER WORKDIR [rw|ro SOURCE TARGET]... -- COMMAND...
set -eu
image=$1 own=$2 workdir=$3 root=$2/root
shift 3
mkdir -p "$root" "$own/upper" "$own/overlay" "$own/dev/shm"
mount -t overlay overlay -o "lowerdir=$image,upperdir=$own/upper,workdir=$own/overlay,userxattr" "$root"
ln -s /proc/self/fd "$own/dev/fd"
ln -s fd/1 "$own/dev/stdout"
ln -s fd/2 "$own/dev/stderr"
mount -t proc proc "$root/proc"
# A worker would otherwise take these for directories to clean.
for top in usr lib lib64; do
    if [ -L /$top ]; then cp -P /$top "$root"; elif [ -d /$top ]; then set -- ro /$top /$top "$@"; fi
done
set -- rw "$own/dev" /dev rw /dev/null /dev/null "$@"
while [ "$1" != -- ]; do
    if [ -e "$2" ] && [ ! -d "$2" ]; then mkdir -p "$root${3%/*}"; : > "$root$3"; else mkdir -p "$2" "$root$3"; fi
    mount --rbind "$2" "$root$3"
    [ "$1" = rw ] || mount -o remount,bind,ro "$root$3"
    shift 3
done
shift
unshare=$(command -v unshare)
PATH=$IMAGE_PATH exec "$unshare" --map-user=1000 --map-group=1000 --root="$root" --wd="$workdir" "$@"
