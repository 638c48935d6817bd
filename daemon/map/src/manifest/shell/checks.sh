#!/bin/sh
# What pods and batches check and measure around a task's command. script.rs describes the format of this file.
# It is part of every pod's manifest, so it is kept short. A task that leaves no process behind makes it start none.
#
# The caller sets gaggle_dir (the directory of {output}), gaggle_stdout, gaggle_attempt, gaggle_began, and gaggle_own
# (the IDs of its helper processes).
# shellcheck disable=SC2015,SC2034,SC2086,SC2154,SC3013,SC3043

#= checks
gaggle_tmp=/gaggle/scratch gaggle_group=/sys/fs/cgroup gaggle_events=memory.events gaggle_most=memory.peak
if [ -d $gaggle_group/memory ]; then
  gaggle_group=$gaggle_group/memory gaggle_events=memory.oom_control gaggle_most=memory.max_usage_in_bytes
# Without a cgroup namespace, the container sees the whole tree.
elif read -r gaggle_word < /proc/self/cgroup && [ -d "$gaggle_group${gaggle_word#0::}" ]; then
  gaggle_group=$gaggle_group${gaggle_word#0::}
fi

# Sets gaggle_now, in hundredths of a second.
gaggle_clock() { local t; read -r t < /proc/uptime; t=${t%% *}; gaggle_now=${t%.*}${t#*.}; }

# Sleeps for so many seconds, in steps, so that the time in which the container is frozen hardly counts.
gaggle_sleep() { local n=$1; while [ $n -gt 10 ]; do sleep 10 || return; n=$((n - 10)); done; sleep $n; }

# Waiting for the subshell also reaps orphans.
gaggle_pause() { (sleep 0.1 || sleep 1) 2> /dev/null; }

# gaggle_count FILE N NAME...: sets gaggle_sum to the sum of these counters of the cgroup. It stops after N of them, since
# a shell reads byte by byte.
gaggle_count() {
  local k v n=$2; gaggle_sum=0
  [ ! -r $gaggle_group/$1 ] || while read -r k v; do
    case "$* " in *" $k "*) gaggle_sum=$((gaggle_sum + v)); [ $((n -= 1)) != 0 ] || break ;; esac
  done < $gaggle_group/$1
}

# Measures the memory after a second. The kernel's own peak includes the cache of all files that were read.
gaggle_sample() {
  sleep 1 || return; gaggle_count memory.stat 2 anon rss shmem
  [ $gaggle_sum -le ${gaggle_peak:-0} ] || { gaggle_peak=$gaggle_sum; echo $gaggle_sum >> $gaggle_tmp/peak; }
}

# Sets gaggle_left to the processes that the command has left, which process 1 has adopted. Fails if there are none.
gaggle_orphans() {
  local p l=; gaggle_left=
  [ ! -e /proc/$$/task/$$/children ] || read -r l < /proc/$$/task/$$/children
  for p in $l; do case " $gaggle_own " in *" $p "*) ;; *) gaggle_left="$gaggle_left $p" ;; esac; done
  [ "$gaggle_left" ]
}

# Notes what the working directory has before the first task.
gaggle_list() { set -- ./*; : "${gaggle_had= $* }"; }

gaggle_count $gaggle_events 1 oom_kill; gaggle_kills=$gaggle_sum

# gaggle_command NAME=VALUE... -- COMMAND..., in a subshell.
gaggle_command() {
  [ "$gaggle_stdout" = - ] || exec > "$gaggle_stdout"
  while [ "$1" != -- ]; do export "${1?}"; shift; done; shift
  __variables__
  # This saves a fork, and prefers a program to a builtin: the echo of dash would interpret backslashes.
  # A local variable would replace one of that name in the command's environment.
  gaggle_word=$PATH:; while [ "$gaggle_word" ]; do
    gaggle_file=${gaggle_word%%:*}/$1 gaggle_word=${gaggle_word#*:}; [ -d "$gaggle_file" ] || [ ! -x "$gaggle_file" ] || exec "$@"
  done
  "$@"
}

# gaggle_after EXIT-CODE: sets gaggle_code to that, or to memory, unfinished, empty or misplaced. Processes that are left
# get 10 s. Misplaced files are named on descriptor 7.
gaggle_after() {
  gaggle_code=$1; gaggle_clock; local f t=$gaggle_now
  [ $1 = 0 ] && gaggle_orphans && while gaggle_pause; gaggle_clock; gaggle_orphans; do
    [ $((gaggle_now - t)) -lt 1000 ] || { gaggle_code=unfinished; break; }
  done
  set -- "$gaggle_dir"/*
  [ $gaggle_code != 0 ] || [ -e "$1" ] || gaggle_code=empty
  [ $gaggle_code != 0 ] || [ "$gaggle_stdout" = - ] || [ -s "$1" ] || { gaggle_marks=${gaggle_marks}s; for f in ./*; do
    case "$f$gaggle_had" in *" $f "* | './* '* | './_'_pycache_'_ '*) ;; *) echo "new file: $f" >&7; gaggle_code=misplaced ;; esac
  done; }
  gaggle_count $gaggle_events 1 oom_kill
  if [ $gaggle_sum != $gaggle_kills ]; then gaggle_kills=$gaggle_sum; __killed__; fi
}

# Sets gaggle_facts, which plan/facts.rs reads.
gaggle_describe() {
  local p m=
  [ ! -e $gaggle_tmp/peak ] || while read -r p; do m=$p; done < $gaggle_tmp/peak
  [ ! -s $gaggle_tmp/errors ] || gaggle_marks=${gaggle_marks}e
  gaggle_facts=$((gaggle_now - gaggle_began)),$gaggle_attempt,$m,$gaggle_marks,$GAGGLE_NODE
}

#= fail-killed
gaggle_code=memory

#= mark-killed
[ $gaggle_code = 0 ] && gaggle_marks=${gaggle_marks}m || gaggle_code=memory
