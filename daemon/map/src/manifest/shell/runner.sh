#!/bin/sh
# The functions with which a batch's script runs its tasks, as process 1 of the container. The script sets the variables
# gaggle_journal, gaggle_attempt, gaggle_workflow, gaggle_timeout and gaggle_small, and defines gaggle_prepare.
# gaggle_sync is set where closing a file does not make it durable.
# shellcheck disable=SC2154

gaggle_output=/gaggle/task/output
gaggle_log=/gaggle/task/log
gaggle_late=/gaggle/task/late
# Journal lines that have yet to be written, and when that was last done.
gaggle_pending=
gaggle_written=0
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

# Sets gaggle_now, in hundredths of a second.
gaggle_clock() {
    read -r gaggle_now < /proc/uptime
    gaggle_now=${gaggle_now%% *}
    gaggle_now=${gaggle_now%.*}${gaggle_now#*.}
}

# The first line break ends what a writer that was killed has left.
gaggle_append() { printf '\n%s' "$gaggle_pending" >> "$gaggle_journal"; }

gaggle_flush() {
    [ -z "$gaggle_pending" ] || gaggle_append || exit
    gaggle_pending=
    gaggle_written=$gaggle_now
}

gaggle_remove() { rm -rf "$@" 2> /dev/null || { chmod -R u+rwx "$@" 2> /dev/null; rm -rf "$@"; } || exit; }

# gaggle_begin KEY DIRECTORY...: clears away the last task. Fails if an earlier pod has ended this one.
gaggle_begin() {
    gaggle_key=$1
    shift
    case $gaggle_ended in
        *"$gaggle_key:ok:"*) return 1 ;;
        *"$gaggle_key:$gaggle_attempt:"*) gaggle_status=1; return 1 ;;
    esac
    gaggle_remove $gaggle_output $gaggle_late /gaggle/inputs/*
    mkdir -p "$@" && gaggle_prepare || exit
}

# gaggle_run TITLE OUTPUT STDOUT pack|store NAME=VALUE... -- COMMAND...
gaggle_run() {
    gaggle_title=$1 gaggle_file=$2 gaggle_stdout=$3 gaggle_how=$4
    shift 4
    gaggle_clock
    gaggle_began=$gaggle_now
    # Short tasks are recorded together, but do not wait for a long one.
    if [ "$gaggle_pending" ]; then { sleep 1 && gaggle_append; } & fi
    if [ "$gaggle_timeout" ]; then { sleep "$gaggle_timeout" && : > $gaggle_late && kill -9 -1; } & fi
    (
        [ "$gaggle_stdout" = - ] || exec > "$gaggle_stdout"
        while [ "$1" != -- ]; do export "${1?}"; shift; done
        shift
        "$@"
    ) > $gaggle_log 2>&1 &
    wait $! 2> /dev/null
    gaggle_code=$?
    { kill -9 -1; wait; } 2> /dev/null
    [ ! -e $gaggle_late ] || [ $gaggle_code = 0 ] || gaggle_code=late
    set -- "${gaggle_file%/*}"/*
    [ $gaggle_code != 0 ] || [ -e "$1" ] || gaggle_code=empty
    gaggle_clock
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
    fi
    # Splitting takes the line breaks out of base64.
    # shellcheck disable=SC2086
    set -- $gaggle_what
    gaggle_pending="$gaggle_pending>$((gaggle_now - gaggle_began)),$*:$gaggle_key:$gaggle_end:
"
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
        # A dot is no digit of base64.
        gaggle_content=$({ { head -c $((gaggle_small + 1)) "$gaggle_only" || echo . >&3; } | base64 || echo .; } 3>&1)
        gaggle_what="packed,$gaggle_suffix,$gaggle_content"
        case $gaggle_content in
            *.*) ;;
            # Shorter than the digits of gaggle_small bytes, so head has cut nothing off.
            *) [ ${#gaggle_content} -ge $((gaggle_small * 4 / 3)) ] || return 0 ;;
        esac
    fi
    gaggle_task=/gaggle/tasks/$gaggle_key
    gaggle_remove "$gaggle_task"/done-* "$gaggle_task"/output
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
