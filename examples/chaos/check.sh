#!/bin/sh
# Adds a note, and fails if any note that Redis has acknowledged is missing.
set -eu
sh "$(dirname "$0")/client.sh" > /dev/null
cd "$GAGGLE_DATA_DIR"
# The client goes on writing, so its record is read first.
cp acknowledged expected
gaggle exec redis-0 -- redis-cli -e smembers notes > kept
if lost=$(grep -cvxFf kept expected); then
    echo "$lost of $(wc -l < expected) acknowledged notes are lost"
    exit 1
fi
echo "all $(wc -l < expected) notes are there"
