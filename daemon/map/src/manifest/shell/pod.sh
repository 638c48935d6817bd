#!/bin/sh
# Short commands of pods. script.rs describes the format of this file.
# shellcheck disable=SC2015,SC2093,SC2317

#= start-worker
# Where no node provides it. The volume may be mounted noexec.
cp "__builds__/$(uname -m)" __copy__ && chmod +x __copy__ && exec __copy__ "$@"

#= interact
export input="$1" output="$2"; ! command -v bash > /dev/null || exec bash; exec sh

#= copy-secrets
# A Secret's files belong to root. Copies belong to the image's user, whoever that is.
umask 077; for f in /gaggle/secrets/*; do cat "$f" > "/gaggle/private/${f##*/}" || exit; done

#= helper
# The client renews the lease every 10 s, through serve.sh.
trap 'exit 143' TERM INT; missed=0
while [ $missed -lt 6 ]; do
  sleep 10 & wait $! || exit
  if rm /gaggle/lease/renewed 2> /dev/null; then missed=0; else missed=$((missed + 1)); fi
done

#= serve
eval "$GAGGLE_SERVE"
