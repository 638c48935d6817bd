#!/bin/sh
# The scripts of the pods on Kubernetes. script.rs describes the format of this file.
# shellcheck disable=SC2015,SC2034

#= job-task
# Each attempt writes to a directory of its own, which is renamed into place once it is on disk. So a marker is proof
# of success, and a pod that outlives its Job harms no other.
eval "$(head -n $((JOB_COMPLETION_INDEX + 1)) /gaggle/batch/tasks | tail -n 1)"
gaggle_result=/gaggle/tasks/${gaggle_key:?} gaggle_attempts=/gaggle/tasks/.attempts/$gaggle_key
if [ -e "$gaggle_result/done-__job__" ] || [ -L "$gaggle_result/done-__job__" ]; then exit 0; fi
rm -rf "$gaggle_result" "$gaggle_attempts" && mkdir -p "$gaggle_attempts/$GAGGLE_POD" || exit
ln -s "$gaggle_attempts/$GAGGLE_POD" /gaggle/task || exit
__task__
find /gaggle/task/output -type f -exec sync {} + && mv -T "$gaggle_attempts/$GAGGLE_POD" "$gaggle_result" || exit
rm -rf "$gaggle_attempts"

#= job-line
gaggle_key=__key__; set -- __arguments__

#= job-batch
set -- /gaggle/batch/batch-$((JOB_COMPLETION_INDEX + 1)) __job__ "${GAGGLE_ATTEMPT:-0}"; gaggle_sync=yes
__batch__

#= helper
# The client renews the lease every 10 s, through serve.sh.
trap 'exit 143' TERM INT; missed=0
while [ $missed -lt 6 ]; do
  sleep 10 & wait $! || exit
  if rm /gaggle/lease/renewed 2> /dev/null; then missed=0; else missed=$((missed + 1)); fi
done

#= serve
eval "$GAGGLE_SERVE"
