# What can be done with a checkout. `make help` prints the comments that begin with two signs.
SHELL := /bin/bash
# Programs that `cargo install` put there, cargo-deny among them.
export PATH := $(PATH):$(HOME)/.cargo/bin
include packaging/install.mk

CARGO   ?= cargo
PROFILE ?= release
SEEDS   ?= 0..1000
STEPS   ?= 3000
BUILT   := $(or $(CARGO_TARGET_DIR),target)
CONSOLE_SCRIPT := console/dist/belay.js
# With other packages than those of `make test`, cargo would compile most dependencies again.
WORKSPACE := --workspace
LAB := $(CARGO) test --locked $(WORKSPACE) --test lab --
DEMO_CRATES := belayd belay-cli belay-agent-libvirt fence-belay-demo belay-demo
.PHONY: help demo check test test-all lint doc shellcheck ansible-lint sim fuzz fresh fresh-12 fresh-13 distributions debian-testing machines slow-tests endure silence record-release \
    bench bench-hosts bench-peers pages book console build install deb rpm clean

help:
	@awk -F '## ' '/^[a-z0-9 -]*(:.*)?## / { sub(/:.*/, "", $$1); printf "%-20s %s\n", ($$1 ? "make " $$1 : ""), $$2 }' Makefile

demo: ## three hosts on this machine, real VMs, and a failover to watch (Ctrl-C ends it)
## ONCE=1: without waiting at the end; target/demo/report.json has the numbers
	@packaging/install-prerequisites demo
	@echo 'Building Belay (the first time takes some minutes).'
	@$(CARGO) build --quiet --locked $(addprefix --package ,$(DEMO_CRATES))
	@$(if $(wildcard /usr/lib/cockpit/cockpit-ws /usr/libexec/cockpit-ws),$(MAKE) --no-print-directory console)
	@$(BUILT)/debug/belay-demo --out $(BUILT)/demo $(if $(filter-out 0 no,$(ONCE)),--once)

check: ## formatting, clippy and all that `cargo test` runs; for each commit, without root
	@tests/run --check
test: ## all that `cargo test` runs, the demo, the stores of all releases, and the main scenes on real hosts; installs what is missing
## ONLY=lab/fencing: any tests of one part (engine, daemon, lab, sim, …) with this text in their names
## PIECE='fencing simulator': these pieces. FAILED=1: the tests that have failed, and have not passed since
# The shell gets ONLY from the environment, because the names of scenes have blanks and quotes.
	@tests/run $(if $(ONLY),--only "$$ONLY") $(if $(PIECE),--piece $(PIECE)) $(if $(filter-out 0 no,$(FAILED)),--failed) \
	    $(if $(filter command line,$(origin CI_COMMIT)),--ci $(CI_COMMIT))
test-all: ## the linters, and all pieces except those of `make distributions`. It leaves out those that have passed with the same sources; AGAIN=1 repeats them
	@tests/run --all $(if $(filter-out 0 no,$(AGAIN)),--again)
lint: ## formatting, clippy, links in comments, licences, shellcheck, ansible-lint
	@packaging/install-prerequisites lints
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- --deny warnings
	$(CARGO) clippy --locked --package belay-fuzz --features libfuzzer --all-targets -- --deny warnings
	tests/licences
	@$(MAKE) --no-print-directory doc shellcheck ansible-lint
doc: ## the comments of the libraries as web pages, in target/doc; a broken link is an error
	RUSTDOCFLAGS='--deny warnings' $(CARGO) doc --locked --workspace --no-deps --document-private-items --lib
shellcheck: ## all scripts, by their first lines
	shellcheck --external-sources $$(grep -rlIE '^#!/bin/(ba)?sh' --exclude='*.rs' --exclude='*.md' packaging tests console/tests .ci)
ansible-lint: ## the role for Ansible
	cd packaging/ansible && LC_ALL=C.UTF-8 ansible-lint --offline --nocolor --strict --profile production roles/belay </dev/null

sim: ## simulated clusters with everything going wrong (SEEDS=0..1000 STEPS=3000 HOSTS=3)
## SERVICES=1: all have services with resources. DEFINITIONS=1: all keep the definitions, TPMs and snapshots of their VMs
## HOST_HEALTH=1: in all of them, hosts lose networks for guests, hardware and units. WITNESS=1: all have a witness
## FABRIC_FENCING=1: in all of them, fencing only cuts hosts off from their storage
## LASTING=libvirt: this stays broken on a host after the faults; another word lists the choices
## PROTOCOL=14: the hosts know no newer protocol. LONG_QUEUES=1: each host starts and migrates one VM at a time
## SEED=42: one of them. TRACE=1: line by line. CUT=…: without the parts that the shrinker names
## SCENARIO=FILE: one scenario of tests/data/scenarios, with all that happens in it
ifdef SCENARIO
	$(CARGO) run --locked --package belay-sim -- --trace $(addprefix --scenario ,$(SCENARIO))
else
	$(CARGO) run --quiet --locked --profile sim --package belay-sim --features mutants -- \
	    --steps $(STEPS) $(addprefix --hosts ,$(HOSTS)) $(addprefix --lasting ,$(LASTING)) \
	    $(if $(filter-out 0 no,$(DEFINITIONS)),--definitions) $(if $(filter-out 0 no,$(SERVICES)),--services) $(if $(filter-out 0 no,$(WITNESS)),--witness) \
	    $(if $(filter-out 0 no,$(FABRIC_FENCING)),--fabric-fencing) \
	    $(if $(filter-out 0 no,$(HOST_HEALTH)),--host-health) $(if $(filter-out 0 no,$(LONG_QUEUES)),--long-queues) $(addprefix --protocol ,$(PROTOCOL)) \
	    $(if $(SEED),--seed $(SEED),--seeds $(SEEDS)) $(if $(filter-out 0 no,$(TRACE)),--trace) $(if $(CUT),--cut '$(CUT)')
endif
fuzz: SECONDS ?= 60
fuzz: ## any bytes for everything that reads bytes from outside (SECONDS=60)
## TARGET=words: one fuzz target. INPUT=FILE replays what was found, and MINIMISE=1 shortens it
	@packaging/install-prerequisites fuzz
	@tests/fuzz/run $(if $(INPUT),$(if $(MINIMISE),minimise,replay) '$(TARGET)' '$(INPUT)','$(SECONDS)' '$(TARGET)')

fresh: ## the demo on minimal systems of Debian 12 and 13, with nothing installed before
# Both at once: each waits for the network and for dpkg half of the time.
	@packaging/install-prerequisites test
	@echo 'Two new machines build Belay and run the demo. This takes some minutes; each shows its output when it is done.'
	@$(MAKE) --no-print-directory --jobs=2 --output-sync=target fresh-12 fresh-13
fresh-12:
	@tests/fresh/machine bookworm root 'make demo ONCE=1'
fresh-13:
	@tests/fresh/machine trixie newcomer 'make demo ONCE=1 && tests/fresh/varlinkctl'
distributions: ## Debian 12, its upgrade to 13, Debian testing, virtqemud, rpm, cargo install, an upgrade from 0.3.0, and real databases and Samba (CI does not run it)
	@packaging/install-prerequisites test && packaging/install-prerequisites package
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	@$(MAKE) --no-print-directory deb PROFILE=debug
	tests/fresh/without-apt bash -c 'packaging/install-prerequisites rpm && $(MAKE) --no-print-directory rpm PROFILE=debug'
	tests/fresh/rpm
	tests/fresh/programs
	tests/fresh/host bookworm && tests/fresh/upgradable
	tests/fresh/host trixie && tests/fresh/modular
	tests/lab/linux/make
	$(LAB) --ignored distributions/
	tests/run --piece own-twins own-libvirt from-git
	command -v cargo-deb >/dev/null || $(CARGO) install --quiet --locked cargo-deb
	tests/release/build packages 0.3.0
	$(LAB) --ignored outdated_
	@$(MAKE) --no-print-directory debian-testing
debian-testing: TESTING ?= forky
debian-testing: ## the part of it that finds a Rust on Debian testing, and plays the scenes with libvirt's tools there
	tests/fresh/machine $(TESTING) root 'packaging/install-prerequisites check'
	tests/lab/system $(TESTING)
# Its systemd no longer boots with the old control groups, which this machine may have.
	BELAY_LAB_SYSTEM=$(TESTING) SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 tests/run --piece libvirt-tools
machines: MACHINES ?= drivers watchdog:i6300esb watchdog:iTCO_wdt paused apparmor reservations nfs nfs-locks:linux nfs-locks:ganesha nfs-owner witness storage:lvm storage:drbd patch-ceph rbd-witness
machines: MACHINES_13 ?= storage:lvm gfs2 kvm
machines: ## emulated machines with KVM, watchdogs, AppArmor, GFS2, SCSI reservations, NFS, the witness, LVM and DRBD (slow; CI does not run it)
## MACHINES: the tests on the Debian of this machine. MACHINES_13: those on Debian 13
# The namespaces keep all packets inside, and end everything with the test.
	@packaging/install-prerequisites machines
	@$(if $(filter debug,$(PROFILE)),$(CARGO) build --locked --workspace --bins,$(MAKE) --no-print-directory build)
	@$(if $(MACHINES),$(call emulate,$(MACHINES),machines))
	@$(if $(MACHINES_13),$(call emulate,$(MACHINES_13),machines-trixie,trixie))
emulate = tests/machines/disk $(BUILT)/$2 $3 && for test in $1; do \
    MACHINES_FOLDER=$(BUILT)/$2 unshare --net --pid --fork --kill-child --mount-proc tests/machines/$${test/:/ } || exit; done
slow-tests: ## the scenes of the lab that mostly wait, and those that test the lab itself (CI does not run it)
	@packaging/install-prerequisites test
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	tests/lab/linux/make
	$(LAB) --ignored lab_basics/
	$(LAB) --ignored slow_lab_network/
	$(LAB) --ignored slow_services/
	$(LAB) --ignored slow_host_health/
	$(LAB) --ignored slow_hangs/
	$(LAB) --ignored slow_disks/
	$(LAB) --ignored slow_reboot/
	$(LAB) --ignored slow_witness/
endure: ## random operations and faults on real hosts, audited after each round (SETUP=hosts MINUTES=60; CI does not run it)
## SETUP: hosts, pair or ceph. SEED=5: these rounds instead of new ones. FROM=17 ROUNDS=1: only that one of them. UPGRADE=1: begin with the last release
	@packaging/install-prerequisites storage
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	tests/lab/system trixie
	$(if $(filter 1,$(UPGRADE)),tests/release/build packages)
	BELAY_ENDURE_SEED=$(or $(SEED),$$(date +%s)) $(foreach name,SETUP MINUTES FROM ROUNDS UPGRADE,BELAY_ENDURE_$(name)=$($(name))) \
	    $(LAB) --ignored endure/
silence: MINUTES ?= 122
silence: ## how long a healthy Linux guest gives no sign of life, in target/silence/report.txt (MINUTES=122; CI does not run it)
	@packaging/install-prerequisites test
	tests/lab/linux/make
	tests/lab/linux/silence $(BUILT)/guest $(BUILT)/silence $(MINUTES)
record-release: ## records how the last release answers tests/release/calls.txt
	@packaging/install-prerequisites test
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	tests/release/build packages
	$(LAB) --ignored calls_record/

bench: ## this build beside the last release (slow); marks what has become dearer. It needs root and an idle machine
## PARTS selects from: instructions growth log idle failover status death. `guests` runs only if it is named. BENCH_ROUNDS=3
## growth takes BENCH_VMS=10000, BENCH_ONLY=plain or rules, and BENCH_KEEP=1 to keep the logs
	@packaging/install-prerequisites bench
	tests/release/build optimised
	$(CARGO) build --release --locked $(addprefix --package ,$(DEMO_CRATES) belay-agent-resources belay-benches)
	$(BUILT)/release/belay-benches $(PARTS)
bench-hosts: ## real corosync: a cold start, a reload, the loss of four hosts, an upgrade (BENCH_HOSTS=32 BENCH_VMS=1000 BENCH_TOKEN=7000)
## BENCH_ONLY=failures or upgrade. The upgrade begins with the last release
	@$(MAKE) --no-print-directory bench PARTS=hosts
bench-peers: ## Belay and Pacemaker on the same hosts, about an hour; writes docs/reference/benchmarks.md
## VMS='1 6': these sizes. PARTS=vms, services, drain, storage, witness or outages: one part. ADD=1 keeps the earlier measurements
	@packaging/install-prerequisites peers
	@$(MAKE) --no-print-directory build
	$(CARGO) run --quiet --locked --package belay-peers -- $(addprefix --part ,$(PARTS)) $(if $(filter-out 0 no,$(ADD)),--add) $(VMS)

pages: ## rewrites the pages of docs/ that follow from the code; the tests that compare them write them instead
	BELAY_REWRITE_PAGES=1 $(CARGO) test --quiet --locked $(WORKSPACE) --lib generated_page
book: PAGES := $(BUILT)/book-pages
book: ## the book for administrators as web pages, with the help texts of all commands, in target/book
	@command -v mdbook > /dev/null || { echo 'Building mdbook (once, some minutes)'; \
	    cd / && $(CARGO) install --quiet --locked --no-default-features --features search mdbook; }
	@rm -rf $(PAGES) && mkdir -p $(BUILT) && cp -r docs $(PAGES) && rm -r $(PAGES)/developers
	@$(CARGO) run --quiet --locked --package belay-cli --example all-commands > $(PAGES)/reference/all-commands.md
	@sed -i 's|^- .Commands.(reference/commands.md)|&\n  - [All options](reference/all-commands.md)|' $(PAGES)/SUMMARY.md
	@mdbook build --dest-dir $(abspath $(BUILT)/book) $(PAGES)
	@echo 'Open $(BUILT)/book/index.html'
console: $(CONSOLE_SCRIPT) ## the page for Cockpit, in console/dist; its tools come from the npm registry
$(CONSOLE_SCRIPT): $(wildcard console/src/*) console/node_modules/.package-lock.json
	@npm --prefix console run --silent build
console/node_modules/.package-lock.json: console/package-lock.json
	@command -v npm > /dev/null || packaging/install-prerequisites console
	@npm --prefix console ci --no-audit --no-fund --loglevel=error

build: ## a release build
	$(CARGO) build --release --locked --package belayd --package belay-cli --package belay-agent-libvirt --package belay-agent-resources
# Built by whoever called `make build`, installed by root; `make install` alone builds what is missing.
$(addprefix $(BUILT)/release/,$(INSTALLED)):
	$(MAKE) build
install: $(addprefix $(BUILT)/$(PROFILE)/,$(INSTALLED)) ## puts the release build in place, or with PROFILE=debug the debug build
## PREFIX=/usr/local, DESTDIR=; packaging/install.mk has all folders
	@$(BUILT)/$(PROFILE)/belay install-build . $(foreach name,$(DIRECTORIES),$(name)=$($(name))) \
	    OLD_NAMES='$(OLD_NAMES)' OLD_SERVICES='$(OLD_SERVICES)' $(if $(WITH_CONSOLE),CONSOLE_SCRIPT=$(CONSOLE_SCRIPT))

WITH_CONSOLE := $(if $(filter 0 no,$(CONSOLE)),,yes)
PACKAGES := $(BUILT)/package/$(PROFILE)
DEB_ENDING := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)-1_$(shell dpkg --print-architecture 2>/dev/null).deb
PACKAGING := Makefile $(wildcard packaging/* packaging/*/* packaging/deb/*/* packaging/ansible/roles/belay/*/*)
package = packaging/build $1 $(PROFILE) $(BUILT) belay-rhcs-compat $(OLD_NAMES) $(OLD_SERVICES)
.PHONY: deb-console pack-deb pack-rpm
deb rpm: ## packages with what `make install` installs, for Debian and Ubuntu, or for RHEL and Fedora (docs/how-to/install.md)
## `make deb CONSOLE=0` leaves out belay-console, and so needs no npm
	@$(if $(filter release,$(PROFILE)),packaging/install-prerequisites $@ && $(MAKE) --no-print-directory build)
	@$(MAKE) --silent pack-$@
	@ls $(PACKAGES)/$@/*.$@
deb-console: ## adds belay-console to the Debian packages
	@$(if $(filter release,$(PROFILE)),packaging/install-prerequisites deb)
	@$(MAKE) --silent $(PACKAGES)/deb/belay-console_$(DEB_ENDING)
	@ls $(PACKAGES)/deb/belay-console_*.deb
# These two package the programs as they were last built.
pack-deb: $(PACKAGES)/deb/belay_$(DEB_ENDING) $(if $(WITH_CONSOLE),$(PACKAGES)/deb/belay-console_$(DEB_ENDING))
pack-rpm: $(PACKAGES)/rpm
$(PACKAGES)/deb/belay_$(DEB_ENDING): $(addprefix $(BUILT)/$(PROFILE)/,$(INSTALLED)) $(PACKAGING)
	@$(call package,deb)
$(PACKAGES)/deb/belay-console_$(DEB_ENDING): $(CONSOLE_SCRIPT) $(PACKAGING)
	@$(call package,deb-console)
$(PACKAGES)/rpm: $(addprefix $(BUILT)/$(PROFILE)/,$(INSTALLED)) $(CONSOLE_SCRIPT) $(PACKAGING) daemon/Cargo.toml
	@$(call package,rpm)
clean: ## removes what was built
	$(CARGO) clean
	rm -rf console/dist console/node_modules
