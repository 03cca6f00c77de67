"""Uses a share of one core until its standard input is closed: `python busy_process.py SHARE`."""

import select
import sys
import time

PERIOD_S = 0.1

if __name__ == "__main__":
    share = float(sys.argv[1])
    while not select.select([sys.stdin], [], [], PERIOD_S * (1 - share))[0]:
        until_s = time.perf_counter() + PERIOD_S * share
        while time.perf_counter() < until_s:
            pass
