# `make up` and `make test` install everything that they need, so only their first run is slow.
VERSION := $(file < .python-version)
IS_SUPPORTED := -c 'import ensurepip, sys; sys.exit(not (3, 14) <= sys.version_info < (3, 16))' 2>/dev/null
# Prefer the system's Python: distributions build it with profile-guided optimisation, and pyenv does not.
PYTHON ?= $(shell for p in /usr/bin/python$(VERSION) python$(VERSION) python3.15 python3; do \
	"$$p" $(IS_SUPPORTED) && { echo "$$p"; break; }; done)
VENV := .venv
PY := $(VENV)/bin/python
KIBUBU := $(VENV)/bin/kibubu
PIP := $(PY) -m pip install --quiet --disable-pip-version-check --no-deps
UV := $(PY) deploy/packaging/uv_as_pip.py
STAMP := $(VENV)/.kibubu-setup
UP_STAMP := $(VENV)/.kibubu-up
PIP_ALL := $(PIP) --no-compile --use-pep517 --require-hashes -r requirements.lock
UV_INSTALL := $(UV) pip install --quiet --python $(PY)
BENCH ?= --quick
CHAOS ?= --kills 5 --seconds 30
PYTEST ?=
# Tests start hundreds of processes, and each would otherwise compile all sources again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help setup up down test test-long lint check bench chaos docs pictures proto lock precompiled wheels packages kernels clean

help:  ## list these targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 12

setup: $(STAMP)  ## install every extra and the development tools, pinned and hashed

# uv is several times as fast as pip. If it fails, for example because only pip has the index's login, pip is used.
$(UP_STAMP): requirements.lock pyproject.toml
	@"$(PYTHON)" $(IS_SUPPORTED) || { echo "Kibubu needs Python 3.14 or 3.15 with venv; name it: make PYTHON=/path/to/python3"; exit 1; }
	@$(PY) $(IS_SUPPORTED) || { rm -rf $(VENV) && $(PYTHON) deploy/packaging/quick_venv.py $(VENV); }
	sed -n '/^uv==/,/[^\\]$$/p' requirements.lock > $(VENV)/uv.txt
	$(PIP) --require-hashes -r $(VENV)/uv.txt
	$(UV_INSTALL) --require-hashes -c requirements.lock -r pyproject.toml \
		$$(grep -oE '^(hatchling|editables)==[^ ]+' requirements.lock) || $(PIP_ALL)
	$(UV_INSTALL) --no-deps --no-build-isolation -e .
	@touch $@

$(STAMP): $(UP_STAMP)
	@$(PY) -V | grep -qF ' $(VERSION).' || { echo "The development tools need Python $(VERSION), because CatBoost has no newer build. Install it and run make clean."; exit 1; }
	$(UV_INSTALL) --no-deps --require-hashes -r requirements.lock || $(PIP_ALL)
	@touch $@

up: $(UP_STAMP)  ## start three nodes, the fraud sidecar, the edges and Prometheus; print what to try
	-@$(PY) deploy/packaging/precompiled.py unpack
	$(KIBUBU) up

down: $(UP_STAMP)  ## stop the local cluster
	$(KIBUBU) down

packages:
	@$(PYTHON) -m cluster.packages

kernels: setup
	@$(PY) -m tests.kernels

# `make test test-long` runs both in one pass, so that the long tests run while the others wait.
WANTED := $(if $(filter test-long,$(MAKECMDGOALS)),long or not long,not long)
test: setup packages kernels  ## run all tests except the long ones (PYTEST="tests/payments" runs a selection, including long ones)
ifeq ($(strip $(PYTEST)),)
	tests/run $(PY) "$(WANTED)"
else
	$(PY) -m pytest $(PYTEST)
endif

test-long: setup packages kernels  ## run the long tests: many seeds, chaos, browsers, training
ifneq ($(filter test,$(MAKECMDGOALS))$(strip $(PYTEST)),test)
	tests/run $(PY) long
endif

lint: setup  ## check formatting, lint, types and import directions
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy node kibubu_client kibubu_shared ussd_edge api_edge connectors fraud cluster console
	$(VENV)/bin/lint-imports

check: lint  ## run lint and the structure tests: generated files, links and import rules
	$(PY) -m pytest -q tests/architecture

bench: setup  ## measure transfers and payments per second (BENCH="" runs every workload)
	$(KIBUBU) bench $(BENCH)

chaos: setup  ## kill -9 the leader under load, then check that nothing was lost (CHAOS="" for every fault)
	$(KIBUBU) chaos $(CHAOS)

docs: setup  ## build the manual as a searchable site, in build/manual
	NO_MKDOCS_2_WARNING=1 $(PY) -m mkdocs build

pictures: setup packages kernels  ## take screenshots of every page of the console at two widths, in build/pictures
	KIBUBU_PICTURES=$(CURDIR)/build/pictures $(PY) -m pytest -q tests/console/days

PROTOS = $(shell find proto/kibubu -name '*.proto' | sort)
proto: setup  ## regenerate the stubs under proto/gen
	rm -rf proto/gen/kibubu
	PATH="$(VENV)/bin:$$PATH" $(PY) -m grpc_tools.protoc -I proto --python_out=proto/gen --grpc_python_out=proto/gen --mypy_out=proto/gen --mypy_grpc_out=proto/gen $(PROTOS)

lock:  ## regenerate requirements.lock, for every supported Python
	@test -x $(VENV)/bin/uv || $(MAKE) setup
	$(VENV)/bin/uv pip compile --quiet --generate-hashes --universal --python-version $(VERSION) --extra dev --no-header \
		--no-emit-index-url pyproject.toml -o requirements.lock

precompiled: setup  ## regenerate the compiled kernels, in deploy/packaging/kernels
	$(PY) deploy/packaging/precompiled.py pack

wheels: setup  ## build kibubu, kibubu-host and kibubu-client as wheel and sdist, in dist/
	rm -rf build/kernels && $(PY) deploy/packaging/precompiled.py compile build/kernels
	export KIBUBU_WHEEL_KERNELS=$(CURDIR)/build/kernels; \
	for project in . deploy/packaging/host deploy/packaging/client; do $(UV) build --python $(PY) --out-dir dist $$project || exit; done

clean:  ## remove the virtual environment and caches; the cluster's state in .kibubu stays
	rm -rf $(VENV) build dist .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis
