#!/bin/sh
# What comes before the line of --reduce, in the same shell. script.rs describes the format of this file.
# shellcheck disable=SC2016,SC2086,SC2154,SC2317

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

#= write-file
# It starts no process.
printf '__content__' > __path__ || exit

#= make-directories
mkdir -p __paths__ || exit
