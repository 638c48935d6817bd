#!/bin/sh
# Adds a note through the Service, and records it once Redis has acknowledged it.
set -eu
note=$(date +%s%N)
gaggle exec deploy/client -- timeout 3 redis-cli -e -h redis sadd notes "$note"
# This directory lasts as long as the lab.
echo "$note" >> "$GAGGLE_DATA_DIR/acknowledged"
