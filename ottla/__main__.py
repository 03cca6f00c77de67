"""Entry point of the `ottla` command and of `python -m ottla`."""

import os


def main() -> None:
    """Run the command. Ctrl-C while the modules load ends the process without a traceback."""
    try:
        from ottla.cli.main.program import main as run
    except KeyboardInterrupt:
        os._exit(130)
    run()


if __name__ == "__main__":
    main()
