#!/usr/bin/env bash
# Runs a command on a Linux that lacks what macOS lacks: `tests/platforms/like_macos.sh make demo`.
# It needs root, and `make setup` before it, because the command has no network.
# There is no /proc, no loopback address but 127.0.0.1 and no program of Linux's own, and a process starts with 256 open
# files. imitation/sitecustomize.py removes Linux's system calls. All processes end with the command.
set -euo pipefail
if test $$ != 1; then
  scratch=$(mktemp -d /tmp/macos.XXXX)
  trap 'rm -rf "$scratch"' EXIT
  unshare --mount --net --pid --fork --kill-child bash "$0" "$scratch" "$@"
  exit
fi
scratch=$1

ip link set lo up
ip address del 127.0.0.1/8 dev lo
ip address add 127.0.0.1/32 dev lo

# As on macOS, the temporary folder has a long path that leads through a symbolic link.
export TMPDIR=$scratch/var/folders/0123456789abcdefghi/T/
mkdir -p "$scratch"/{bin,proc,private/var}
ln -s private/var "$scratch/var"
mkdir -p "$TMPDIR"

mount -t proc proc "$scratch/proc"
mount -t tmpfs none /proc
mount -t tmpfs none /sys

ln -s /usr/bin/* "$scratch/bin"
(cd "$scratch/bin" && rm -f nproc timeout setsid flock ss ip taskset unshare systemctl)
export PATH=$scratch/bin
export PYTHONPATH=$(cd "$(dirname "$0")/imitation" && pwd) OTTLA_TEST_PLATFORM=darwin OTTLA_TEST_PROCFS=$scratch/proc
ulimit -S -n 256
# This shell stays, because the first process must reap orphans.
"${@:2}"
exit
