#!/bin/sh
# The functions with which a batch's script runs its tasks, as process 1 of the container. The script sets the variables
# gaggle_journal, gaggle_attempt, gaggle_workflow, gaggle_timeout, gaggle_small and gaggle_log_bytes, and defines
# gaggle_prepare and the functions of checks.sh.
# gaggle_sync is set where closing a file does not make it durable.
# shellcheck disable=SC2015,SC2034,SC2086,SC2154,SC3013

gaggle_output=/gaggle/task/output
gaggle_late=/gaggle/task/late
# The start of a result. A pipe in its place would need three more forks to report errors.
gaggle_head=/gaggle/task/head
# The journal lines and the logs that have yet to be written to the volume, and when that was last done.
gaggle_pending=/gaggle/task/pending
gaggle_logs=/gaggle/task/logs
gaggle_written=0
# The process that watches over the tasks since then. One for each task would slow short ones down.
gaggle_watcher=
gaggle_status=0

gaggle_refuse() { echo "$1" > /dev/termination-log; exit 1; }

gaggle_open() {
    # Only process 1 can end all that a task has left running.
    [ $$ = 1 ] || gaggle_refuse '--batch needs a process namespace of its own'
    for gaggle_tool in base64 cp cut head ln sleep tail; do
        command -v $gaggle_tool > /dev/null || gaggle_refuse "--batch needs $gaggle_tool in the image"
    done
    gaggle_ended=
    [ ! -e "$gaggle_journal" ] || gaggle_ended=$(cut -s -d : -f 2- "$gaggle_journal") || exit
}

# The first line break ends what a writer that was killed has left.
gaggle_append() {
    if [ -s $gaggle_logs ]; then tail -c +1 $gaggle_logs >> "${gaggle_journal%.*}.logs" || return; fi
    if [ -s $gaggle_pending ]; then { echo; tail -c +1 $gaggle_pending; } >> "$gaggle_journal"; fi
}

# Short tasks are recorded together, but do not wait for a long one.
gaggle_watch() { gaggle_sample && gaggle_sample && gaggle_append; while gaggle_sample; do :; done; }

gaggle_kill() { { kill -9 -1; wait; } 2> /dev/null; gaggle_watcher=; }

gaggle_flush() {
    gaggle_kill
    gaggle_append && : > $gaggle_pending && : > $gaggle_logs || exit
    gaggle_written=$gaggle_now
}

gaggle_remove() { rm -rf "$@" 2> /dev/null || { chmod -R u+rwx "$@" 2> /dev/null; rm -rf "$@"; } || exit; }

# Removes what tasks have added to the working directory.
gaggle_tidy() {
    set -- ./* ./.[!.]*
    [ " $* " = "${gaggle_given= $* }" ] || for gaggle_word do
        case $gaggle_given in *" $gaggle_word "*) ;; *) gaggle_remove "$gaggle_word" ;; esac
    done
}

# Marks a task that finds other files in the usual places than the first one did.
gaggle_survey() {
    gaggle_seen=
    for gaggle_word in ./* ./.[!.]* /tmp/* /dev/shm/* ~/*; do
        [ ! -f "$gaggle_word" ] || [ /gaggle/task/script -nt "$gaggle_word" ] || gaggle_word=$gaggle_word/changed
        gaggle_seen="$gaggle_seen $gaggle_word"
    done
    gaggle_marks=
    [ "$gaggle_seen" = "${gaggle_first=$gaggle_seen}" ] || gaggle_marks=f
}

# gaggle_begin KEY DIRECTORY...: clears away the last task. Fails if an earlier pod has ended this one.
gaggle_begin() {
    gaggle_key=$1
    shift
    case $gaggle_ended in
        *"$gaggle_key:ok:"*) return 1 ;;
        *"$gaggle_key:$gaggle_attempt:"*) gaggle_status=1; return 1 ;;
    esac
    gaggle_remove $gaggle_output $gaggle_late $gaggle_head /gaggle/inputs/* $gaggle_tmp/peak
    mkdir -p "$@" && gaggle_prepare || exit
    gaggle_list
    gaggle_survey
}

# gaggle_run TITLE OUTPUT STDOUT pack|store NAME=VALUE... -- COMMAND...
gaggle_run() {
    gaggle_title=$1 gaggle_file=$2 gaggle_dir=${2%/*} gaggle_stdout=$3 gaggle_how=$4
    shift 4
    gaggle_clock
    gaggle_began=$gaggle_now
    if [ -z "$gaggle_watcher" ]; then gaggle_watch & gaggle_watcher=$!; fi
    if [ "$gaggle_timeout" ]; then { gaggle_sleep "$gaggle_timeout" && : > $gaggle_late && kill -9 -1; } & fi
    gaggle_own="$gaggle_watcher $!" gaggle_log=$gaggle_tmp/log
    (gaggle_command "$@") > $gaggle_log 2> $gaggle_tmp/errors &
    wait $! 2> /dev/null
    gaggle_after $? 7>> $gaggle_tmp/errors 2> /dev/null
    [ "$gaggle_code$gaggle_left$gaggle_timeout" = 0 ] && [ -e /proc/1/task/1/children ] || gaggle_kill
    # The sample of a shorter task may be from before it had started.
    [ $((gaggle_now - gaggle_began)) -ge 100 ] || [ ! -e $gaggle_tmp/peak ] || : > $gaggle_tmp/peak
    [ ! -e $gaggle_late ] || gaggle_code=late
    gaggle_describe
    if [ ! -s $gaggle_log ]; then
        gaggle_log=$gaggle_tmp/errors
    elif [ -s $gaggle_tmp/errors ]; then
        tail -c +1 $gaggle_tmp/errors >> $gaggle_log
    fi
    if [ $gaggle_code = 0 ]; then
        gaggle_keep
        gaggle_end=ok
    else
        gaggle_what="$gaggle_code,,$(tail -c 3000 $gaggle_log | base64)"
        gaggle_end=$gaggle_attempt gaggle_status=1
    fi
    if [ -s $gaggle_log ] || [ $gaggle_code != 0 ]; then
        printf '== %s: %s\n' "$gaggle_title" $gaggle_code
        tail -c +1 $gaggle_log
        { printf '\n>%s\n' "$gaggle_key $gaggle_attempt"; tail -c $gaggle_log_bytes $gaggle_log | base64; echo '<'; } >> $gaggle_logs
    fi
    # Splitting takes the line breaks out of base64.
    set -- $gaggle_what
    printf '+%s\n>%s\n' "$gaggle_facts" "$((gaggle_now - gaggle_began)),$*:$gaggle_key:$gaggle_end:" >> $gaggle_pending || exit
    [ $((gaggle_now - gaggle_written)) -lt 100 ] || gaggle_flush
}

# Packs one small file into the journal, and stores any other output as a pod of its own would.
gaggle_keep() {
    gaggle_only=$gaggle_output
    while [ -d "$gaggle_only" ] && [ ! -L "$gaggle_only" ]; do
        set -- "$gaggle_only"/.[!.]* "$gaggle_only"/..?* "$gaggle_only"/*
        if [ $# != 3 ] || [ "$1$2" != "$gaggle_only/.[!.]*$gaggle_only/..?*" ]; then break; fi
        gaggle_only=$3
    done
    gaggle_suffix=${gaggle_only#"$gaggle_file"}
    case $gaggle_suffix in *[!A-Za-z0-9._-]*) gaggle_how=store ;; esac
    if [ "$gaggle_how" = pack ] && [ -f "$gaggle_only" ] && [ ! -L "$gaggle_only" ] && [ ! -x "$gaggle_only" ] && [ -r "$gaggle_only" ]; then
        # If it is shorter than the digits of gaggle_small bytes, head has cut nothing off.
        if head -c $((gaggle_small + 1)) "$gaggle_only" > $gaggle_head && gaggle_content=$(base64 $gaggle_head) \
            && [ ${#gaggle_content} -lt $((gaggle_small * 4 / 3)) ]; then
            gaggle_what="packed,$gaggle_suffix,$gaggle_content"
            return
        fi
    fi
    gaggle_task=/gaggle/tasks/$gaggle_key
    gaggle_remove "$gaggle_task"/done-* "$gaggle_task"/log,* "$gaggle_task"/output
    mkdir -p "$gaggle_task" && cp -RP $gaggle_output "$gaggle_task"/ || exit
    [ -z "$gaggle_sync" ] || find "$gaggle_task" -type f -exec sync {} + || exit
    : > "$gaggle_task/done-$gaggle_workflow" || exit
    gaggle_what=stored,,
}

gaggle_close() {
    gaggle_clock
    gaggle_flush
    exit $gaggle_status
}
