#!/bin/sh
# Simulates power cuts while a process writes a log, and checks that all acknowledged writes are
# still there.
#
# The kernel keeps the writes of a killed process, but a power cut loses them. So the log is on a
# file system in an image file. The image is copied while the writer is paused, without the
# writes that are still in memory, and the copy is mounted like a disk after a power cut.
#
# Needs Linux, root, and 600 MB in TMPDIR. Usage: crates/raft/tests/log_store_power_cut.sh [rounds]
set -eu

rounds=${1:-6}
cd "$(dirname "$0")/../../.."
test_binary=$(cargo test -p brama-raft --lib --no-run 2>&1 | sed -n 's/.*Executable.*(\(.*\))/\1/p')
work=$(mktemp -d)
mkdir "$work/disk" "$work/after"
writer=
clean_up() {
    [ -z "$writer" ] || kill -9 "$writer" 2>/dev/null || true
    umount "$work/disk" 2>/dev/null || true
    umount "$work/after" 2>/dev/null || true
    rm -rf "$work"
}
trap clean_up EXIT

truncate -s 512M "$work/image"
mkfs.ext4 -q "$work/image"

round=1
while [ "$round" -le "$rounds" ]; do
    mount -o loop "$work/image" "$work/disk"
    : > "$work/report"
    BRAMA_TEST_CRASH_FOLDER=$work/disk/log BRAMA_TEST_CRASH_SEED=$round \
        "$test_binary" storage::log_store::tests::crash::child --exact --nocapture > "$work/report" 2> "$work/errors" &
    writer=$!
    # Between 0.5 and 4.5 seconds.
    sleep "$(awk -v seed="$round$$" 'BEGIN { srand(seed); print 0.5 + 4 * rand() }')"
    kill -STOP "$writer"
    # Everything in this copy of the report was acknowledged before the power cut.
    cp "$work/report" "$work/report.cut"
    cp --sparse=always "$work/image" "$work/image.cut"
    kill -9 "$writer"
    wait "$writer" 2>/dev/null || true
    writer=
    umount "$work/disk"

    mv "$work/image.cut" "$work/image"
    mount -o loop "$work/image" "$work/after"
    printf 'round %s: ' "$round"
    BRAMA_TEST_CRASH_FOLDER=$work/after/log BRAMA_TEST_CRASH_REPORT=$work/report.cut \
        "$test_binary" storage::log_store::tests::crash::checker --exact --nocapture > "$work/checked" 2>&1 || {
        cat "$work/checked"
        exit 1
    }
    grep '^checked' "$work/checked"
    umount "$work/after"
    round=$((round + 1))
done
echo "all acknowledged writes survived $rounds power cuts"
