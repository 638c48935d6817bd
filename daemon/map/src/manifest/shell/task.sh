#!/bin/sh
# The script of a pod that runs one task. script.rs describes the format of this file.
# shellcheck disable=SC2015,SC2016,SC2034,SC2086,SC2093,SC2154,SC2317

#= task
# As process 1 the script ends the container on SIGTERM, so that a program that is told to stop cannot pass for finished.
# Its arguments are escaped: the file for standard output or -, {output}, variables, --, and the command.
trap 'exit 143' TERM INT
__start__
__timeout__
gaggle_own=$! gaggle_attempt=${GAGGLE_ATTEMPT:-0}
while gaggle_sample; do :; done 2> /dev/null &
gaggle_own="$gaggle_own $!"
# The pipes of the log close once the command's processes are gone. If one cannot be killed, the log is given up.
trap : USR2
gaggle_run() {
  (gaggle_command "$@") 3>&- 4>&- 5>&- 6>&-
  gaggle_after $? 7>&2; echo $gaggle_code $gaggle_marks > $gaggle_tmp/code; gaggle_word=0
  while gaggle_orphans; do
    kill -9 $gaggle_left; gaggle_pause; [ $((gaggle_word += 1)) != 50 ] || kill -USR2 $$
  done 2> /dev/null
}
# A command's `pkill tail` must not break its own pipes.
gaggle_pipe() { trap '' TERM; exec "$@"; }
gaggle_list; gaggle_clock; gaggle_began=$gaggle_now gaggle_log=$gaggle_tmp/log
[ "$gaggle_stdout" = - ] || gaggle_log=$gaggle_tmp/errors
{
  read -r gaggle_word < /proc/self/stat; gaggle_own="$gaggle_own ${gaggle_word%% *}"
  if ! { [ $$ = 1 ] && [ -e /proc/1/task/1/children ] && command -v tee && command -v tail; }; then gaggle_marks=n; gaggle_run "$@" >&3
  elif [ "$gaggle_stdout" = - ]; then
    # Both streams reach the pod's log, and the end of both is kept. 4 is standard output, 5 the log, and 6 standard error.
    { { { gaggle_run "$@" 2>&1 >&4 | gaggle_pipe tee /proc/self/fd/5 /proc/self/fd/6 >&2; } 4>&1 | gaggle_pipe tee /proc/self/fd/5 >&3
    } 6>&1 | gaggle_pipe tail -c 1 > $gaggle_tmp/errors; } 5>&1 | gaggle_pipe tail -c __log__ > $gaggle_log
  else
    # Standard output is the result, so half as many processes suffice.
    { gaggle_run "$@" 2>&1 | gaggle_pipe tee /proc/self/fd/5 >&2; } 5>&1 | gaggle_pipe tail -c __log__ > $gaggle_log
  fi 3>&1 > /dev/null
} &
wait $!
# The kernel may have killed the subshell too.
if [ -s $gaggle_tmp/code ]; then read -r gaggle_code gaggle_marks < $gaggle_tmp/code; else gaggle_after 137; fi
case $gaggle_code in
  0) ;;
  memory) echo '__memory__' > /dev/termination-log; exit 137 ;;
  unfinished) echo '__unfinished__' > /dev/termination-log; exit 1 ;;
  misplaced) echo '__misplaced__' > /dev/termination-log; exit 1 ;;
  empty) echo '__empty__' >&2; exit 1 ;;
  *) exit $gaggle_code ;;
esac
# A task that ends before the first sample has not freed much of its cache.
if [ ! -e $gaggle_tmp/peak ] && [ -r $gaggle_group/$gaggle_most ]; then
  read -r gaggle_word < $gaggle_group/$gaggle_most; gaggle_count memory.stat 2 active_file inactive_file
  echo $((gaggle_word - gaggle_sum)) > $gaggle_tmp/peak
fi
gaggle_clock; gaggle_describe
[ ${#gaggle_facts} -le 250 ] || gaggle_facts=$(printf %.250s "$gaggle_facts")
gaggle_file=/gaggle/task/log,$gaggle_facts
if [ -s $gaggle_log ]; then tail -c +1 $gaggle_log > "$gaggle_file" || exit; gaggle_file=/dev/null; fi
# An empty log is still open when the marker is created, so both share one commit.
: 3> "$gaggle_file" 4> /gaggle/task/done-__owner__

#= start
for gaggle_word do
  case $gaggle_word in *\\*) gaggle_word=$(printf %bx "$gaggle_word"); gaggle_word=${gaggle_word%x} ;; esac
  set -- "$@" "$gaggle_word"; shift
done
gaggle_stdout=$1 gaggle_dir=${2%/*}; shift 2
# In the order of the names, so the marker goes first.
rm -rf /gaggle/task/* && mkdir -p "$gaggle_dir" || exit
__directory__
__prelude__

#= enter
# For --shell, with a task's arguments. The client sends a line once it is attached, so that it misses no output.
read -r gaggle_word || exit
__start__
gaggle_stdout=-; gaggle_command "$@"

#= interact
export input="$1" output="$2"; ! command -v bash > /dev/null || exec bash; exec sh

#= variables
# shellcheck source=/dev/null
. __path__

#= copy-includes
if command -v cp > /dev/null; then cp -R /gaggle/include/. .; else cd /gaggle/include; fi || exit

#= mirror
# Stands in for a working directory that the image's user cannot write to. Links keep relative paths working.
if [ ! -w . ] && command -v ln > /dev/null; then (
  mkdir -p "/gaggle/work$PWD"; d=${PWD%/}
  while for f in "$d"/* "$d"/.[!.]*; do [ ! -e "$f" ] || [ -e "/gaggle/work$f" ] || ln -s "$f" "/gaggle/work$f"; done; [ "$d" ]
  do d=${d%/*}; done
) && cd "/gaggle/work$PWD" || exit; fi

#= limit-threads
for gaggle_word in OMP_NUM OPENBLAS_NUM MKL_NUM BLIS_NUM NUMEXPR_NUM NUMBA_NUM JULIA_NUM RAYON_NUM POLARS_MAX ROOT_MAX; do
  eval "export ${gaggle_word}_THREADS=\"\${${gaggle_word}_THREADS:-\$GAGGLE_CPUS}\""
done

#= timeout
# A pod's own deadline would count the time that its image takes to arrive.
command -v sleep > /dev/null || ! echo '--timeout needs sleep in the image' >&2 || exit
trap 'echo timed out after __seconds__ s > /dev/termination-log; exit 124' USR1
(gaggle_sleep __seconds__ && kill -USR1 $$) &

#= copy-secrets
# A Secret's files belong to root. Copies belong to the image's user, whoever that is.
umask 077; for f in /gaggle/secrets/*; do cat "$f" > "/gaggle/private/${f##*/}" || exit; done

#= reduce
# The list has a pattern for the results of each task.
read -r gaggle_word < __list__ || exit; set -- $gaggle_word; __line__

#= list-results
gaggle_break=$(printf '\nx')
for gaggle_path do
  case $gaggle_path in *"${gaggle_break%x}"*) echo "a list cannot hold the line break in $gaggle_path; rename its input" >&2; exit 1 ;; esac
  case $gaggle_path in *__suffix__) __matching__ ;; *) __other__ ;; esac; printf '%s\n' "$gaggle_path"
done > __file__
[ -s __file__ ] || ! echo 'no result matches __placeholder__' >&2 || exit

#= choose-results
# Only the numbers of the arguments are evaluated.
gaggle_choose() {
  gaggle_index=0
  for gaggle_path do
    gaggle_index=$((gaggle_index + 1))
    case $gaggle_path in *__suffix__) __matching__ ;; *) __other__ ;; esac; printf ' "${%d}"' $gaggle_index
  done
}
eval "set -- $(gaggle_choose "$@")"
[ $# != 0 ] || ! echo 'no result matches __placeholder__' >&2 || exit

#= unpack
__command__ || exit; __reduce__
