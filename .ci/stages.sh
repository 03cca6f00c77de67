# Runs the stages of .ci/run and .ci/nightly, and prints their times and the reasons of failures.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

export PYTHONDONTWRITEBYTECODE=
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
# One line for each stage: its name, result and time. It is a file, because stages also run in subshells.
results=$logs/.results

# The folder of optional test tools (docs/contributing/testing.md). A machine that has it must have every program:
# there, a test that skips for lack of one is a failure.
export OTTLA_TEST_TOOLS=${OTTLA_TEST_TOOLS:-$PWD/../shared}
options=(--durations 10 --tb short)
if test -d "$OTTLA_TEST_TOOLS"; then options+=(--require-needs); fi

# run_pytest WORKERS OPTION ...
run_pytest() { .venv/bin/pytest -q -n "$1" --dist worksteal "${options[@]}" --ignore tests/tidy "${@:2}"; }

# stage NAME COMMAND ...: returns the command's status.
stage() {
  local name=$1 began=$SECONDS result=passed
  echo "=== $name"
  "${@:2}" </dev/null 2>&1 | tee "$logs/$name" || result=FAILED
  printf '%-20s %-6s %3d:%02d\n' "$name" $result $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)) >>"$results"
  test $result = passed
}

# run_together FIRST SECOND: runs two functions at once, and fails if one does. The output of the first comes last.
run_together() {
  # Unlike a background job, both ends of a pipeline stop on Ctrl-C.
  "$1" >"$logs/.first" | "$2"
  local status=$?
  cat "$logs/.first"
  return $status
}

print_reason() {
  echo "=== why $1 failed"
  if grep -qE '^(FAILED|ERROR) ' "$logs/$1"; then
    grep -m 15 -E '^E  |^ +\| [[:alnum:]_.]+(Error|Exception)\b' "$logs/$1"
    grep -m 10 -E '^(FAILED|ERROR) ' "$logs/$1"
  else
    tail -n 25 "$logs/$1"
  fi | cut -c -300
}

# Adds up the last lines of all runs of pytest, and exits.
finish() {
  echo "=== stages"
  cat "$results"
  local failed totals
  read -ra failed <<<"$(awk '$2 == "FAILED" { printf "%s ", $1 }' "$results")"
  grep -h '^SKIPPED .*: needs ' "$logs"/* | sed -E 's/.*: (needs [^;:]*).*/skipped: a test that \1/' | sort -u
  for name in "${failed[@]}"; do print_reason "$name"; done
  totals=$(grep -hE '^(=+ )?[0-9]+ (passed|failed|skipped).* in [0-9.]+s' "$logs"/* |
    grep -oE '[0-9]+ (passed|failed|skipped|error)' |
    awk '{ sum[$2] += $1 } END { for (kind in sum) printf "%d %s, ", sum[kind], kind }')
  echo "=== ${totals}${#failed[@]} of $(grep -c . "$results") stages failed in ${SECONDS}s ==="
  exit $((${#failed[@]} > 0))
}
