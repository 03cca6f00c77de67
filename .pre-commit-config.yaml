# The fast part of `make check`, with the versions that `make setup` installs. Enable it with `pre-commit install`.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, pyi]
      - id: buf-lint
        name: buf lint
        entry: .venv/bin/buf lint
        language: system
        files: ^proto/
        pass_filenames: false
