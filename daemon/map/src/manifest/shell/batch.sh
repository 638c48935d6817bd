#!/bin/sh
# The script of a batch, and its pod's. script.rs describes the format of this file.
# shellcheck disable=SC1091,SC2034

#= batch-pod
# Its arguments are the script's path without the suffix, the owner's name, and the attempt.
trap 'exit 143' TERM INT; gaggle_journal=$1.journal gaggle_workflow=$2 gaggle_attempt=$3
command -v cp > /dev/null || ! echo '--batch needs cp in the image' > /dev/termination-log || exit
# Every process would inherit a script that is open in the volume, and ask the mount to flush it.
cp "$1.sh" /gaggle/task/script && . /gaggle/task/script

#= batch
__prelude__
__runner__
gaggle_timeout=__seconds__ gaggle_small=__small__ gaggle_log_bytes=__log__
gaggle_prepare() { __each__; }
gaggle_open
__once__
__tasks__
gaggle_close

#= restore-includes
gaggle_remove ./* ./.[!.]* ./..?*; cp -R /gaggle/include/. .

#= batch-task
if gaggle_begin __directories__; then
__input__
gaggle_run __paths__ __how__ __command__
fi

#= link-input
ln -s /gaggle/stored/__hash__ /gaggle/inputs/ || exit

#= write-file
# It starts no process.
printf '__content__' > __path__ || exit

#= make-directories
mkdir -p __paths__ || exit
