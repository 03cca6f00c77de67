# One verb each. `make demo` and `make test` set up everything they need.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
RUNTIME_STAMP := $(VENV)/.installed-runtime
STAMP := $(VENV)/.installed
INSTALL := $(BIN)/pip install --quiet --disable-pip-version-check --constraint constraints.txt
TESTED_PYTHONS = $(shell sed -n 's/.*Python :: \(3\.[0-9]*\)",$$/\1/p' pyproject.toml)
USED_PYTHON = $(shell { $(BIN)/python --version || $(PYTHON) --version || echo '$(PYTHON), which was not found'; } 2>/dev/null)
# Runs a step of the installation. After an ordinary command, make's last line would be "Error 1" instead of this advice.
install_step = $(if $(shell { $(1); } >&2 || echo failed),$(error The installation failed with $(USED_PYTHON). \
	Ottla is tested with Python $(TESTED_PYTHONS). $(or $(2),$(PIP_ADVICE))))
OTHER_PYTHON = `make $(or $(MAKECMDGOALS),setup) PYTHON=python3.x`
PIP_ADVICE = If yours is one of them, check that pip can reach its package index. Otherwise run `make clean` and $(OTHER_PYTHON)
FILE ?=
ONLY ?=
COUNT ?= 1000000
SECONDS ?= 600
SEED ?=
SEEDS ?= 50
# pytest-xdist's workers: one more than there are usable cores, since tests also wait.
JOBS ?= $(shell expr $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)
# More options: pytest's for `make test`, or those of `make compare`.
MORE ?=
# Byte code is written even where the environment forbids it: else each worker recompiles all tests.
TEST = PYTHONDONTWRITEBYTECODE= $(BIN)/pytest -n $(JOBS) --dist worksteal
TEST_UNMARKED = OTTLA_TEST_SCALE=0.1 $(TEST) --level test --ignore=tests/tidy $(MORE)
# What `make test` runs: the core, some simulated clusters, and real processes with a failover and both kinds of clients.
CORE_TESTS = $(addprefix tests/, integration/test_failover.py integration/test_api.py compat/clients/test_clients.py \
	simulation/test_elections_after_outages.py simulation/test_transcripts.py kraft paper storage cluster \
	ottla/client ottla/common ottla/records ottla/retries ottla/wire)
# The code for Linux is unreachable on other systems.
MYPY_FOR = $(BIN)/mypy --no-warn-unreachable --platform
# What runs on Windows.
CLIENTS = __main__ app certificates cli client common.child_process common.fsync common.stop_signals database \
	dead_letters django object_store payloads retries sync testing topic_files
# Generated code refuses a grpcio or protobuf that is older than its generator, so `make proto` uses the oldest one.
LOWEST_GRPCIO = $(shell sed -n 's/^ *"grpcio>=\(.*\)",$$/\1/p' pyproject.toml)

.PHONY: help setup demo day chaos simulate test test-rest coverage fuzz mutants lock wheels lowest check proto wire docs site screenshots reports bench bench-against compare clean
help:            ## list the targets
	@awk -F ':[^#]*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(STAMP)  ## a virtual environment with Ottla (editable) and the development tools
	@# A third of a command's start, where Python is told not to write bytecode (PYTHONDONTWRITEBYTECODE).
	@$(BIN)/python -m compileall -q cluster kraft ottla storage
# The demo imports few of the modules, so compiling all of them would cost more than it saves.
$(RUNTIME_STAMP): pyproject.toml constraints.txt
	$(info installing Ottla into $(VENV) ...)
	$(call install_step,$(PYTHON) -c 'import sys; sys.exit(sys.hexversion < 0x030E0000)',It needs 3.14 or newer: run $(OTHER_PYTHON))
	$(call install_step,test -x $(BIN)/pip || $(PYTHON) -m venv $(VENV),It needs the module venv (on Debian and Ubuntu: the package python3-venv))
	$(call install_step,$(INSTALL) --no-compile setuptools)
	$(call install_step,PYTHONWARNINGS="ignore:Editable installation" $(INSTALL) --no-compile --no-build-isolation --editable .)
	@touch $@
# `--group` needs a recent pip.
$(STAMP): $(RUNTIME_STAMP)
	$(info installing the development tools into $(VENV) (a minute the first time) ...)
	$(call install_step,$(INSTALL) pip)
	$(call install_step,$(INSTALL) --group dev)
	@# The first step has left this out.
	@PYTHONDONTWRITEBYTECODE= $(BIN)/python -m compileall -q -j 0 $(VENV)/lib
	@# Programs that the tests start in other folders import `tests` and `benchmarks`.
	@$(BIN)/python -c 'import os, site; open(site.getsitepackages()[0] + "/checkout.pth", "w").write(os.getcwd())'
	@touch $@

demo: $(RUNTIME_STAMP)  ## three nodes, a file streamed through, the leader killed; FILE=... to choose the file
	@PYTHONDONTWRITEBYTECODE= $(BIN)/ottla demo $(if $(FILE),--file "$(FILE)")

day: setup       ## examples/shop for ten minutes, while everything fails; needs PostgreSQL; SECONDS=..., SEED=...
	@$(BIN)/python -m tests.integration.day --seconds $(SECONDS) $(if $(SEED),--seed $(SEED))

chaos: setup     ## real nodes under faults for five minutes; writes chaos-report/report.html; SEED=...
	@$(BIN)/ottla chaos run mixed $(if $(SEED),--seed $(SEED))

simulate: setup  ## simulated nodes under random faults; SEEDS=... for how many, SEED=... for the first
	@$(BIN)/ottla simulate --seeds $(SEEDS) $(if $(SEED),--seed $(SEED))

test: setup      ## the tests of the core: 3 minutes on two cores; ONLY=tests/kraft for any one folder
	$(TEST_UNMARKED) $(or $(ONLY),$(CORE_TESTS))

test-rest: setup ## the other fast tests: 6 minutes on two cores; .ci/run runs both targets, and more
	$(TEST_UNMARKED) $(CORE_TESTS:%=--ignore=%) tests

coverage: setup  ## the branches of kraft, storage and replication that no fast test reaches; writes build/coverage/html
	$(call install_step,$(INSTALL) --group coverage)
	@$(BIN)/coverage erase
	OTTLA_TEST_SCALE=0.1 $(BIN)/coverage run -m pytest -q -n $(JOBS) --dist worksteal --level test $(MORE) \
		tests/cluster tests/kraft tests/paper tests/simulation tests/storage
	@$(BIN)/coverage combine --quiet
	@$(BIN)/coverage report
	@$(BIN)/coverage html --directory build/coverage/html

fuzz: setup      ## random input for the Kafka and gRPC listeners; COUNT=... for how many inputs each
	$(call install_step,$(INSTALL) --group fuzz)
	@$(BIN)/python -m tests.fuzz.run --count $(COUNT) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only "$(ONLY)")

mutants: setup   ## reintroduce known bugs and check that tests fail; ONLY=... for some of them
	@$(BIN)/python -m tests.mutants.run --jobs $(JOBS) $(if $(ONLY),--only "$(ONLY)")

lock: setup      ## update constraints.txt to the newest versions, for setup and the image; ONLY=... for some packages
	$(call install_step,$(INSTALL) --group versions)
	@$(BIN)/python -m tests.versions.lock $(ONLY)

wheels: setup    ## check that the pinned versions need no compiler, on every supported platform and Python
	$(call install_step,$(INSTALL) --group versions)
	@$(BIN)/python -m tests.versions.wheels

lowest: setup    ## a few tests with the lowest versions that the wheel takes
	@$(BIN)/python -m tests.versions.lowest

check: setup     ## lint, types, import contracts, buf lint, workflows, tidy
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(MYPY_FOR) darwin --cache-dir .mypy_cache/darwin -p ottla
	$(MYPY_FOR) win32 --cache-dir .mypy_cache/win32 --follow-imports silent --exclude '/(chaos|template)/' \
		$(CLIENTS:%=-p ottla.%)
	$(BIN)/lint-imports
	$(BIN)/buf lint
	$(BIN)/zizmor --quiet --offline .github
	$(TEST) -q tests/tidy

proto: setup     ## generate ottla/v1 from proto/
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-deps --upgrade --target $(VENV)/protoc grpcio-tools==$(LOWEST_GRPCIO)
	PATH="$(CURDIR)/$(BIN):$$PATH" PYTHONPATH=$(VENV)/protoc $(BIN)/python -m grpc_tools.protoc -Iproto --python_out=. --grpc_python_out=. --mypy_out=. --mypy_grpc_out=. proto/ottla/v1/*.proto

wire: setup      ## generate ottla/wire/messages from Kafka's schemas
	$(BIN)/python -m ottla.wire.generate

docs: setup      ## generate what documents take from code: configuration, requests, messages
	@$(BIN)/python -m docgen.generate

site: setup      ## the documentation site, in build/site/html; fails on a broken link
	$(call install_step,$(INSTALL) --group site)
	@$(BIN)/python -m docgen.build_site

screenshots: setup  ## the pictures of the console that the manual shows; needs Chromium, pngquant and an idle machine
	$(BIN)/python -m tests.integration.console.screenshots

reports: setup   ## the sample reports of chaos tests; needs Java, Maven and an idle machine
	$(BIN)/python -m docgen.reports

bench: setup     ## the figures of docs/benchmarks.md
	$(BIN)/python -m benchmarks.run

bench-against: setup  ## this version and COMMIT=... in turn, ten pairs: the ratios, and whether any is too high
	$(call install_step,$(INSTALL) --group against)
	$(BIN)/python -m benchmarks.against $(COMMIT)

compare: setup   ## Ottla next to a warmed-up Apache Kafka, ten minutes; needs Java and Maven; MORE=--secure
	@$(BIN)/python -m benchmarks.compare $(MORE)

clean:           ## remove everything that setup made
	rm -rf $(VENV) build *.egg-info
