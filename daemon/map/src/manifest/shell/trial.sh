#!/bin/sh
# Tries an image before its first run. Each line of the termination message is a Finding of plan/trial.rs, or the
# working directory.
# The arguments are a directory, the seconds that the entrypoint gets, NAME=VALUE..., --, and the entrypoint.
gaggle_dir=$1 gaggle_seconds=$2; shift 2
say() { echo "$1" >> /dev/termination-log; }
is_utf8() { [ "$(LC_ALL=$1 locale charmap 2> /dev/null)" = UTF-8 ]; }

# Whether a script ends as wrappers do. It may need a secret or a GPU, which only tasks have.
is_wrapper() {
    gaggle_file=$1 gaggle_found=1
    [ -f "$gaggle_file" ] || gaggle_file=$(command -v "$1") || return
    {
        read -r gaggle_line
        case $gaggle_line in '#!'*) ;; *) return 1 ;; esac
        while read -r gaggle_line || [ "$gaggle_line" ]; do
            case $gaggle_line in '#'*) ;; *'set -- '*) return 1 ;; *'exec "$@"'*) gaggle_found=0 ;; esac
        done
    } < "$gaggle_file"
    return $gaggle_found
}

if [ "$LANG$LC_CTYPE$LC_ALL" ]; then :
# musl and busybox have no such program, and need no locale's files.
elif ! command -v locale > /dev/null || is_utf8 C.UTF-8; then say needs-locale
elif is_utf8 en_US.UTF-8; then say needs-english-locale
fi

while [ "$1" != -- ]; do export "${1?}"; shift; done; shift
[ $# != 0 ] || exit 0
# shellcheck source=/dev/null
[ ! -e /gaggle/variables ] || . /gaggle/variables
say "$PWD"
# shellcheck disable=SC2016 # The inner shell expands it.
echo 'echo "$# $(command -v python3)" > "${0%/*}/seen"; exit 7' > "$gaggle_dir/command"
"$@" sh "$gaggle_dir/command" 'two words' > "$gaggle_dir/output" &
gaggle_entrypoint=$!
(sleep "$gaggle_seconds" && kill -9 $gaggle_entrypoint) > /dev/null 2>&1 &
wait $gaggle_entrypoint; gaggle_code=$?
if [ -s "$gaggle_dir/seen" ]; then
    read -r gaggle_count gaggle_python < "$gaggle_dir/seen"
    say runs-command
    [ "$gaggle_count" = 1 ] || say splits-arguments
    [ "$gaggle_python" = "$(command -v python3)" ] || say changes-python
    [ $gaggle_code != 0 ] || say hides-failure
    [ ! -s "$gaggle_dir/output" ] || say prints
else
    shift $(($# - 1))
    ! is_wrapper "$1" || say runs-command
fi
