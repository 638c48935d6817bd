#!/bin/sh
# The script of a pod that runs one task. script.rs describes the format of this file.
# shellcheck disable=SC2015,SC2086,SC2163,SC2317

#= task
# As process 1 the script ends the container on SIGTERM, so that a program that is told to stop cannot pass for finished.
# Its arguments are escaped: the file for standard output or -, {output}, variables, --, and the command.
trap 'exit 143' TERM INT
for gaggle_word do gaggle_word=$(printf %bx "$gaggle_word"); set -- "$@" "${gaggle_word%x}"; shift; done
gaggle_stdout=$1 gaggle_dir=${2%/*}; shift 2
rm -rf /gaggle/task/done-* /gaggle/task/output && mkdir -p "$gaggle_dir" || exit
__directory__
__timeout__
(
  [ "$gaggle_stdout" = - ] || exec > "$gaggle_stdout"
  while [ "$1" != -- ]; do export "$1"; shift; done; shift
  "$@"
) &
wait $! || exit
set -- "$gaggle_dir"/*
[ -e "$1" ] || ! echo "the command wrote nothing to its {output}" >&2 || exit
: > /gaggle/task/done-__owner__

#= copy-includes
if command -v cp > /dev/null; then cp -R /gaggle/include/. .; else cd /gaggle/include; fi || exit

#= mirror
# Stands in for a working directory that the image's user cannot write to. Links keep relative paths working.
if [ ! -w . ] && command -v ln > /dev/null; then (
  mkdir -p "/gaggle/work$PWD"; d=${PWD%/}
  while for f in "$d"/* "$d"/.[!.]*; do [ ! -e "$f" ] || [ -e "/gaggle/work$f" ] || ln -s "$f" "/gaggle/work$f"; done; [ "$d" ]
  do d=${d%/*}; done
) && cd "/gaggle/work$PWD" || exit; fi

#= timeout
# A pod's own deadline would count the time that its image takes to arrive.
command -v sleep > /dev/null || ! echo '--timeout needs sleep in the image' >&2 || exit
trap 'echo timed out after __seconds__ s > /dev/termination-log; exit 124' USR1
(sleep __seconds__ && kill -USR1 $$) &

#= copy-secrets
# A Secret's files belong to root. Copies belong to the image's user, whoever that is.
umask 077; for f in /gaggle/secrets/*; do cat "$f" > "/gaggle/private/${f##*/}" || exit; done

#= reduce
# The list has a pattern for the results of each task.
read -r all < __list__ || exit; set -- $all; __line__

#= unpack
sh __script__ || exit; __reduce__
