"""Entry point of the `ottla` command and of `python -m ottla`.

Ctrl-C ends a command with exit code 130 and without a traceback. Python raises KeyboardInterrupt wherever the signal
finds the program: in an import, which may wrap it in another error, in a destructor, or in its own shutdown.
"""

import os
import sys

INTERRUPTED = 130


def _exit_interrupted(*_: object) -> None:
    os._exit(INTERRUPTED)


def _handle_unraisable(unraisable: sys.UnraisableHookArgs) -> None:
    if isinstance(unraisable.exc_value, KeyboardInterrupt):
        _exit_interrupted()
    sys.__unraisablehook__(unraisable)


def _run_command() -> None:
    """Only while the command runs is there anything to clean up; before and after, Ctrl-C exits at once."""
    import gc
    import signal

    from ottla.common.hidden_settings import hide_values

    hide_values()
    # A shell starts background commands with SIGINT ignored.
    while_running = signal.getsignal(signal.SIGINT)
    otherwise = _exit_interrupted if while_running is signal.default_int_handler else while_running
    signal.signal(signal.SIGINT, otherwise)
    # Loaded modules are never garbage, so the collector need not visit them, now or at exit.
    gc.disable()
    from ottla.cli.main.program import main as run

    gc.freeze()
    gc.enable()
    try:
        signal.signal(signal.SIGINT, while_running)
        run()
    finally:
        signal.signal(signal.SIGINT, otherwise)


def main() -> None:
    """Run the command. Nothing is imported before Ctrl-C is handled."""
    sys.unraisablehook = _handle_unraisable
    try:
        _run_command()
    except KeyboardInterrupt:
        _exit_interrupted()


if __name__ == "__main__":
    main()
