#!/bin/sh
# Runs in the helper pod, and evaluates one request for each line of standard input. $1 is the session's marker.
# The marker ends each answer on standard output, or an error message on standard error.
# shellcheck disable=SC2317

# Requests spell a line break as "$nl".
# shellcheck disable=SC2034
nl='
'
# Other images have other users.
umask 0
export LC_ALL=C

prepare() {
    for tool in cat chmod cp dd find ln mkdir mv readlink rm sha256sum sleep stat touch uname; do
        command -v $tool > /dev/null || missing="$missing $tool"
    done
    [ -z "$missing" ] || ! echo "the image lacks:$missing" >&2 || return
    old_dd if=/dev/null iflag=fullblock || ! echo 'the image needs coreutils 8.4 or busybox 1.34' >&2 || return
    mkdir -p inputs partial tasks/.attempts || return
    # Another command may rename one of these meanwhile.
    find partial ! -type d -mtime +7 -exec rm -f {} + 2> /dev/null || :
}

renew() { true > /gaggle/lease/renewed; }

# list PATH DEPTH. No path has two slashes in a row.
list() {
    [ -e "$1" ] || [ -L "$1" ] || return 0
    find "$1" -maxdepth "$2" -path ./tasks/.attempts -prune -o -exec stat -c '%n//%f %s %Y' {} +
}

# complete_all PATH...: each link's target or file's hash.
complete_all() {
    for path; do
        if [ -L "$path" ]; then readlink "$path"; else sha256sum < "$path"; fi && printf '\0' || return
    done
}

# stamp_all PATH...: a line for each, which changes when the file does.
stamp_all() { TZ=UTC stat -c '%s %y %z' "$@"; }

# Before coreutils 8.21, dd counts only blocks and always reports.
if dd if=/dev/null iflag=count_bytes status=none 2> /dev/null; then
    # get PATH OFFSET [LENGTH]
    get() { dd if="$1" bs=262144 skip="$2" ${3:+"count=$3"} iflag=skip_bytes,count_bytes,fullblock status=none; }
    # store PATH OFFSET LENGTH
    store() { dd of="$1" bs=262144 seek="$2" count="$3" iflag=count_bytes,fullblock oflag=seek_bytes conv=notrunc,fsync status=none; }
else
    get() { (old_dd bs=1 skip="$2" count=0 && if [ -n "$3" ]; then copy "$3"; else cat; fi) < "$1"; }
    store() { (old_dd bs=1 seek="$2" count=0 conv=notrunc && copy "$3") 1<> "$1" && old_dd of="$1" count=0 conv=notrunc,fsync; }
fi

old_dd() { { report=$(dd "$@" 2>&1 >&3); } 3>&1 || ! echo "$report" >&2; }

# copy LENGTH, and reads no further.
copy() {
    old_dd bs=262144 count=$(($1 / 262144)) iflag=fullblock || return
    [ $(($1 % 262144)) = 0 ] || old_dd bs=$(($1 % 262144)) count=1 iflag=fullblock
}

# put PARTIAL OFFSET LENGTH SHA256 MODE MTIME PATH, followed by LENGTH bytes. Two writers of one file write equal bytes to
# equal offsets.
put() {
    store "$1" "$2" "$3" || return
    # A lost connection ends the input early. The next attempt continues the file.
    [ "$(stat -c %s "$1")" -ge $(($2 + $3)) ] || ! echo 'the upload is incomplete' >&2 || return
    [ "$(sha256sum < "$1")" = "$4  -" ] || { printf damaged; rm -f "$1"; return; }
    chmod "$5" "$1" && touch -d "@$6" "$1" && mkdir -p "${7%/*}" && mv -fT "$1" "$7"
}

# link TARGET PATH
link() { ln -s -- "$1" "partial/$marker" && mkdir -p "${2%/*}" && mv -fT "partial/$marker" "$2"; }

# remove PATH. A task may have left directories without write permission.
remove() { rm -rf "$1" 2> /dev/null || { chmod -R u+rwx "$1" 2> /dev/null; rm -rf "$1"; }; }

marker=$1
cd /gaggle/volume && while IFS= read -r request; do
    eval "$request" || break
    printf %s "$marker"
done
printf %s "$marker" >&2
# The rest of a failed upload must not be taken for requests.
cat > /dev/null
