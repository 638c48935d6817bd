#!/bin/sh
# Adds a note through the Service, and fails if any note that was sent is missing.
set -eu
# This directory lasts as long as the lab.
sent=$GAGGLE_DATA_DIR/sent
note=$(date +%s%N)
add() { gaggle exec deploy/notes -- wget -qO- "http://notes/cgi-bin/add?$note"; }
# A Service follows its pods with a short delay.
kept=$(add || { sleep 3; add; })
echo "$note" >> "$sent"
if lost=$(grep -vxF "$kept" "$sent"); then
    echo "lost notes: $lost"
    exit 1
fi
echo "all $(wc -l < "$sent") notes are there"
