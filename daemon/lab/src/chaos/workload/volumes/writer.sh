#!/bin/sh
# A writer of the volumes workload. It records in /out each operation that has succeeded. dd, unlike a redirection,
# reports an error of close.
id=$(cut -c 1-8 /proc/sys/kernel/random/uuid)
log=/out/$id
write() { yes "$id $2" | head -c "$3" | dd of="$1/files/$id/$2" bs=64k 2> /dev/null; }

if [ "$1" = count ]; then
    last=$(cat /durable/counter) || exit
    printf '%-12s' $((last + 1)) | dd of=/durable/counter conv=notrunc 2> /dev/null || exit
    echo "counted $((last + 1))" >> "$2"
    exit
fi

mkdir -p "/durable/files/$id" "/ordered/files/$id" || exit
n=0
while :; do
    n=$((n + 1))
    case $((n % 3)) in 0) size=100 ;; 1) size=20000 ;; 2) size=200000 ;; esac
    write /durable $n "$size" && echo "written $n" >> "$log"
    # No later file may appear without this one.
    write /ordered $n 1000 || exit
    if [ $n -gt 8 ] && [ $((n % 4)) != 0 ]; then
        echo "deleting $((n - 8))" >> "$log"
        rm -f "/durable/files/$id/$((n - 8))"
    fi
    flock /durable/lock sh -c "$0" "$0" count "$log"
    sleep 1
done
