# What can be done with a checkout. The work behind each line is Rust or a short script.

SHELL := /bin/bash
# Programs that `cargo install` put there, cargo-deny among them.
export PATH := $(PATH):$(HOME)/.cargo/bin

CARGO  ?= cargo
BUILT  := $(or $(CARGO_TARGET_DIR),target)

# `make install`: where things go. DESTDIR is put before all of it, for packages.
PREFIX     ?= /usr/local
BINDIR     ?= $(PREFIX)/bin
SBINDIR    ?= $(PREFIX)/sbin
LIBEXECDIR ?= $(PREFIX)/libexec/belay
DOCDIR     ?= $(PREFIX)/share/doc/belay
MANDIR     ?= $(PREFIX)/share/man
# systemd looks below /usr/local as well as below /usr.
UNITDIR     ?= $(PREFIX)/lib/systemd/system
SYSUSERSDIR ?= $(PREFIX)/lib/sysusers.d
TMPFILESDIR ?= $(PREFIX)/lib/tmpfiles.d
LOGINDDIR   ?= $(PREFIX)/lib/systemd/logind.conf.d
CATALOGDIR  ?= $(PREFIX)/lib/systemd/catalog
# Where the schema of RHCS was, and where administrators look for it.
SCHEMADIR   ?= /usr/share/cluster
# Settings of needrestart, which has no other folder for them.
NEEDRESTARTDIR ?= /etc/needrestart/conf.d
SHAREDIR    ?= $(PREFIX)/share
MANDIR      ?= $(SHAREDIR)/man
# firewalld and ufw look nowhere else.
FIREWALLDDIR ?= /usr/lib/firewalld/services
UFWDIR       ?= /etc/ufw/applications.d
# libvirt looks for hooks nowhere else, and AppArmor lets it run programs in /usr/sbin, but not in /usr/local.
HOOKDIR        ?= /etc/libvirt/hooks/qemu.d
HOOKPROGRAMDIR ?= /usr/sbin
# `belay doctor` names this place.
SELINUXDIR ?= /usr/share/selinux/packages
# Which build to install: release, or debug for a try.
PROFILE    ?= release

INSTALLED := belayd belay belay-agent-libvirt belay-agent-resources
# Commands of the Cluster Suite, which are links to belay.
OLD_NAMES := clustat clusvcadm ccs_tool ccs_config_validate ccs_config_dump cman_tool fence_node fence_ack_manual fence_tool \
    group_tool clulog clufindhostname ccs_sync ccs_test ccs_update_schema clubufflush mkqdisk rg_test
# Its services, which are other names of belayd.service: `service cman start`.
OLD_SERVICES := cman rgmanager
# With other packages than those of `make test`, cargo would compile most dependencies again.
WORKSPACE := --workspace --exclude belay-sim
LAB := $(CARGO) test --locked $(WORKSPACE) --test lab --
DEMO_CRATES := belayd belay-cli belay-agent-libvirt fence-belay-demo belay-demo

# `make sim SEEDS=0..1000 STEPS=3000 HOSTS=3`: simulated clusters, where each seed decides what goes wrong. With DEFINITIONS=1 they
# keep the definitions, TPMs and snapshots of their VMs.
# With SERVICES=1 they all have services with resources.
# `make sim SEED=42 TRACE=1`: one of them, line by line. CUT= leaves parts of it out, as the shrinker says.
SEEDS ?= 0..1000
STEPS ?= 3000
HOSTS ?=
DEFINITIONS ?=
SEED  ?=
TRACE ?=
CUT   ?=
# `make sim SCENARIO=tests/data/scenarios/recovery/….scenario`: one scenario with all that happens in it.

# `make bench PARTS='growth engine'`: only these parts. `growth` takes BENCH_VMS='300 1000', BENCH_ONLY=plain or hard,
# BENCH_PROGRAMS=FOLDER for another belayd and belay, and BENCH_KEEP=1 to keep the logs.
PARTS ?=

# `make bench-hosts BENCH_HOSTS=32 BENCH_VMS=1000 BENCH_TOKEN=7000`; BENCH_ONLY=failures or upgrade. The upgrade begins with the last
# release, or with the programs in the folder BENCH_FORMER.
BENCH_FORMER ?=

# `make bench-peers VMS='1 6'`: a cluster of each size with Belay and with Pacemaker. ADD=1 keeps the earlier measurements.
# PARTS=vms or PARTS=services measures one part, and keeps the other one on the page.
VMS ?=
ADD ?=

# `make fuzz SECONDS=60`: every fuzz target in turn; `TARGET=words` one of them. `INPUT=FILE` replays what was found, and
# `MINIMISE=1` shortens it.
fuzz: SECONDS ?= 60
TARGET   ?=
INPUT    ?=
MINIMISE ?=

# The page for Cockpit. The packages that build it come from the npm registry.
CONSOLE := console/dist/belay.js

.PHONY: book pages console help demo check test fresh fresh-12 fresh-13 distributions machines slow-tests record-release lint shellcheck bench bench-hosts bench-peers sim fuzz build install deb rpm clean

help:
	@echo 'make demo           three hosts on this machine, real VMs, and a failover to watch (Ctrl-C ends it)'
	@echo 'make demo ONCE=1    the same without waiting at the end; target/demo/report.json has the numbers'
	@echo 'make check          lints, scenarios, some seeds and all tests that start no daemon; for each commit, without root'
	@echo 'make test           installs what is missing and runs every test'
	@echo 'make test ONLY=lab/fencing    the tests of one part (engine, daemon, lab, sim, …) with this text in their names'
	@echo 'make test FAILED=1  the tests that have failed, and have not passed since'
	@echo 'make fresh          the demo on minimal systems of Debian 12 and 13, with nothing installed before'
	@echo 'make distributions  the packages on Debian 13, with virtqemud, and with rpm (CI does not run it)'
	@echo 'make machines       emulated machines with watchdogs, AppArmor, GFS2, SCSI reservations, NFS, LVM and DRBD (slow; CI does not run it)'
	@echo 'make slow-tests     the scenes of the lab that mostly wait (CI does not run it)'
	@echo 'make record-release writes the answers of the last release to tests/release/calls.txt'
	@echo 'make lint           formatting, clippy, licences'
	@echo 'make bench          the growth with the number of VMs, the engine, and the way from a death to a replacement'
	@echo 'make bench PARTS=growth BENCH_VMS=1000    one part, with one number of VMs'
	@echo 'make bench-hosts    32 hosts with real corosync: a cold start, a reload, the loss of four, an upgrade'
	@echo 'make bench-peers    Belay and Pacemaker on the same hosts, about an hour; writes docs/benchmarks.md'
	@echo 'make bench-peers PARTS=services    only a service with nginx and PostgreSQL'
	@echo 'make sim            simulated clusters with everything going wrong (SEEDS=0..1000 STEPS=3000 HOSTS=3)'
	@echo 'make sim SEED=42    one of them; with TRACE=1 line by line'
	@echo 'make sim SCENARIO=FILE    one scenario of tests/data/scenarios, with all that happens in it'
	@echo 'make fuzz           any bytes for everything that reads bytes from outside (SECONDS=60, TARGET=words)'
	@echo 'make book           the book for administrators as web pages, in target/book'
	@echo 'make pages          rewrites the pages of docs/ that follow from the code'
	@echo 'make console        the page for Cockpit, in console/dist'
	@echo 'make build          a release build'
	@echo 'make install        puts the release build in place (PREFIX=$(PREFIX), DESTDIR=)'
	@echo 'make deb            packages for Debian and Ubuntu (docs/packages.md)'
	@echo 'make rpm            packages for RHEL and Fedora'
	@echo 'make clean          removes what was built'

demo:
	@packaging/install-prerequisites demo
	@echo 'Building Belay (the first time takes some minutes).'
	@$(CARGO) build --quiet --locked $(addprefix --package ,$(DEMO_CRATES))
	@$(if $(wildcard /usr/lib/cockpit/cockpit-ws /usr/libexec/cockpit-ws),$(MAKE) --no-print-directory console)
	@$(BUILT)/debug/belay-demo --out $(BUILT)/demo $(if $(filter-out 0 no,$(ONCE)),--once)

check:
	@BELAY_SCENARIO_SEEDS=1 tests/run --check

# The shell gets ONLY from the environment, because the names of scenes have blanks and quotes.
test:
	@tests/run $(if $(ONLY),--only "$$ONLY") $(if $(filter-out 0 no,$(FAILED)),--failed)

# Both at once: each waits for the network and for dpkg half of the time.
fresh:
	@packaging/install-prerequisites test
	@echo 'Two new machines build Belay and run the demo. This takes some minutes; each shows its output when it is done.'
	@$(MAKE) --no-print-directory --jobs=2 --output-sync=target fresh-12 fresh-13

fresh-12:
	@tests/fresh/machine bookworm root 'make demo ONCE=1'

fresh-13:
	@tests/fresh/machine trixie newcomer 'make demo ONCE=1 && tests/fresh/varlinkctl'

distributions:
	@packaging/install-prerequisites test && packaging/install-prerequisites package
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	@$(MAKE) --no-print-directory deb rpm PROFILE=debug
	tests/fresh/rpm
	tests/fresh/host trixie
	tests/fresh/modular
	$(LAB) --ignored distributions/

slow-tests:
	@packaging/install-prerequisites test
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	$(LAB) --ignored slow_services/

record-release:
	@packaging/install-prerequisites test
	$(CARGO) build --locked $(WORKSPACE) --bins --test lab
	tests/release/build packages
	$(LAB) --ignored record/

# The namespaces keep all packets inside, and end everything with the test.
machines: MACHINES ?= drivers watchdog:i6300esb watchdog:iTCO_wdt paused apparmor gfs2 reservations storage:lvm storage:drbd
machines:
	@packaging/install-prerequisites test
	@$(if $(filter debug,$(PROFILE)),$(CARGO) build --locked --workspace --bins,$(MAKE) --no-print-directory build)
	@tests/machines/disk $(BUILT)/machines
	@for test in $(MACHINES); do unshare --net --pid --fork --kill-child --mount-proc tests/machines/$${test/:/ } || exit; done

lint:
	@packaging/install-prerequisites test
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- --deny warnings
	$(CARGO) clippy --locked --package belay-fuzz --features libfuzzer --all-targets -- --deny warnings
	tests/licences
	@$(MAKE) --no-print-directory shellcheck

# All scripts, by their first lines.
shellcheck:
	shellcheck --external-sources $$(git grep -lE '^#!/bin/(ba)?sh' -- packaging tests console/tests .ci ':!*.rs' ':!*.md')

bench:
	@packaging/install-prerequisites demo
	$(CARGO) build --release --locked $(addprefix --package ,$(DEMO_CRATES))
	$(CARGO) bench --locked --package belay-benches -- $(PARTS)

bench-hosts:
	@packaging/install-prerequisites test
	@$(MAKE) --no-print-directory build
	$(if $(BENCH_FORMER),,tests/release/build packages)
	BENCH_FORMER='$(abspath $(or $(BENCH_FORMER),$(BUILT)/released))' $(CARGO) bench --locked --package belay-benches -- hosts

bench-peers:
	@packaging/install-prerequisites peers
	@$(MAKE) --no-print-directory build
	$(CARGO) run --quiet --locked --package belay-peers -- $(addprefix --part ,$(PARTS)) $(if $(filter-out 0 no,$(ADD)),--add) $(VMS)

sim:
ifdef SCENARIO
	$(CARGO) run --locked --package belay-sim -- --trace $(addprefix --scenario ,$(SCENARIO))
else
	$(CARGO) run --quiet --locked --profile sim --package belay-sim -- --steps $(STEPS) $(if $(HOSTS),--hosts $(HOSTS)) \
	    $(if $(filter-out 0 no,$(DEFINITIONS)),--definitions) $(if $(filter-out 0 no,$(SERVICES)),--services) \
	    $(if $(SEED),--seed $(SEED),--seeds $(SEEDS)) $(if $(filter-out 0 no,$(TRACE)),--trace) $(if $(CUT),--cut '$(CUT)')
endif

fuzz:
	@packaging/install-prerequisites fuzz
	@tests/fuzz/run $(if $(INPUT),$(if $(MINIMISE),minimise,replay) '$(TARGET)' '$(INPUT)','$(SECONDS)' '$(TARGET)')

# The tests that compare these pages with the code write them instead.
pages:
	BELAY_REWRITE_PAGES=1 $(CARGO) test --quiet --locked $(WORKSPACE) --lib generated_page

# The pages of docs/ for administrators, and one with the help texts of all commands.
book: PAGES := $(BUILT)/book-pages
book:
	@command -v mdbook > /dev/null || { echo 'Building mdbook (once, some minutes)'; \
	    cd / && $(CARGO) install --quiet --locked --no-default-features --features search mdbook; }
	@rm -rf $(PAGES) && mkdir -p $(BUILT) && cp -r docs $(PAGES) && rm -r $(PAGES)/developers
	@$(CARGO) run --quiet --locked --package belay-cli --example all-commands > $(PAGES)/all-commands.md
	@sed -i 's|^- .Commands.(commands.md)|&\n  - [All options](all-commands.md)|' $(PAGES)/SUMMARY.md
	@mdbook build --dest-dir $(abspath $(BUILT)/book) $(PAGES)
	@echo 'Open $(BUILT)/book/index.html'

console: $(CONSOLE)

$(CONSOLE): $(wildcard console/src/*) console/node_modules/.package-lock.json
	@npm --prefix console run --silent build

console/node_modules/.package-lock.json: console/package-lock.json
	@command -v npm > /dev/null || packaging/install-prerequisites console
	@npm --prefix console ci --no-audit --no-fund --loglevel=error

build:
	$(CARGO) build --release --locked --package belayd --package belay-cli --package belay-agent-libvirt --package belay-agent-resources

# Built by whoever called `make build`, installed by root; `make install` alone builds what is missing.
$(addprefix $(BUILT)/release/,$(INSTALLED)):
	$(MAKE) build

install: $(addprefix $(BUILT)/$(PROFILE)/,$(INSTALLED))
	install -D -m 0755 $(BUILT)/$(PROFILE)/belayd $(DESTDIR)$(SBINDIR)/belayd
	install -D -m 0755 $(BUILT)/$(PROFILE)/belay $(DESTDIR)$(BINDIR)/belay
	install -D -m 0755 $(BUILT)/$(PROFILE)/belay-agent-libvirt $(DESTDIR)$(LIBEXECDIR)/belay-agent-libvirt
	install -D -m 0755 $(BUILT)/$(PROFILE)/belay-agent-resources $(DESTDIR)$(LIBEXECDIR)/belay-agent-resources
	for name in $(OLD_NAMES); do ln -sfr $(DESTDIR)$(BINDIR)/belay $(DESTDIR)$(SBINDIR)/$$name; done
	ln -sfr $(DESTDIR)$(BINDIR)/belay $(DESTDIR)$(LIBEXECDIR)/dlm-fence
	install -d $(DESTDIR)$(UNITDIR)
	install -D -m 0644 packaging/man/belay-rhcs-compat.8 $(DESTDIR)$(MANDIR)/man8/belay-rhcs-compat.8
	for name in $(OLD_NAMES); do \
	    echo '.so man8/belay-rhcs-compat.8' | install -m 0644 /dev/stdin $(DESTDIR)$(MANDIR)/man8/$$name.8 || exit; \
	done
	for name in $(OLD_SERVICES); do ln -sf belayd.service $(DESTDIR)$(UNITDIR)/$$name.service; done
	for unit in belayd.service belay-resources.service belay-notify.service belay-renew.service belay-shutdown.service \
	        belay-metrics@.service; do \
	    sed -e 's|@SBINDIR@|$(SBINDIR)|g' -e 's|@BINDIR@|$(BINDIR)|g' -e 's|@LIBEXECDIR@|$(LIBEXECDIR)|g' \
	        -e 's|@DOCDIR@|$(DOCDIR)|g' systemd/$$unit.in > $(DESTDIR)$(UNITDIR)/$$unit && \
	    chmod 0644 $(DESTDIR)$(UNITDIR)/$$unit || exit; \
	done
	install -m 0644 systemd/belay-metrics.socket systemd/belay-resources.socket $(DESTDIR)$(UNITDIR)
	install -D -m 0644 systemd/catalog/belay.catalog $(DESTDIR)$(CATALOGDIR)/belay.catalog
	install -D -m 0644 packaging/monitoring/dashboard.json $(DESTDIR)$(SHAREDIR)/belay/dashboard.json
	sed -e 's|@DOCDIR@|$(DOCDIR)|g' packaging/monitoring/alerts.yml > $(DESTDIR)$(SHAREDIR)/belay/alerts.yml
	chmod 0644 $(DESTDIR)$(SHAREDIR)/belay/alerts.yml
	install -D -m 0644 systemd/sysusers.d/belay.conf $(DESTDIR)$(SYSUSERSDIR)/belay.conf
	install -D -m 0644 systemd/tmpfiles.d/belay.conf $(DESTDIR)$(TMPFILESDIR)/belay.conf
	install -D -m 0644 systemd/logind.conf.d/belay.conf $(DESTDIR)$(LOGINDDIR)/belay.conf
	install -D -m 0644 packaging/cluster.rng $(DESTDIR)$(SCHEMADIR)/cluster.rng
	install -D -m 0644 packaging/needrestart.conf $(DESTDIR)$(NEEDRESTARTDIR)/belay.conf
	install -D -m 0644 packaging/selinux/belay.cil $(DESTDIR)$(SELINUXDIR)/belay.cil
	install -D -m 0755 packaging/libvirt-hook $(DESTDIR)$(HOOKPROGRAMDIR)/belay-libvirt-hook
	install -d $(DESTDIR)$(HOOKDIR)
	ln -sfr $(DESTDIR)$(HOOKPROGRAMDIR)/belay-libvirt-hook $(DESTDIR)$(HOOKDIR)/belay
	install -D -m 0644 packaging/completions/belay.bash $(DESTDIR)$(SHAREDIR)/bash-completion/completions/belay
	install -D -m 0644 packaging/completions/belay.fish $(DESTDIR)$(SHAREDIR)/fish/vendor_completions.d/belay.fish
# zsh of Debian reads the one folder below /usr, and zsh of Fedora the other.
	for folder in site-functions vendor-completions; do \
	    install -D -m 0644 packaging/completions/_belay $(DESTDIR)$(SHAREDIR)/zsh/$$folder/_belay; \
	done
	install -d $(DESTDIR)$(MANDIR)/man1
	umask 022 && $(BUILT)/$(PROFILE)/belay write-manual $(DESTDIR)$(MANDIR)/man1
	install -D -m 0644 packaging/man/belayd.8 $(DESTDIR)$(MANDIR)/man8/belayd.8
	install -D -m 0644 packaging/man/cluster.conf.5 $(DESTDIR)$(MANDIR)/man5/cluster.conf.5
	install -D -m 0644 --target-directory=$(DESTDIR)$(FIREWALLDDIR) packaging/firewalld/*.xml
	install -D -m 0644 packaging/ufw/belay $(DESTDIR)$(UFWDIR)/belay
	if [ -e $(CONSOLE) ]; then \
	    install -D -m 0644 --target-directory=$(DESTDIR)$(SHAREDIR)/cockpit/belay console/dist/*; \
	fi
	install -d $(DESTDIR)$(DOCDIR)/docs/developers/decisions $(DESTDIR)$(DOCDIR)/docs/pictures $(DESTDIR)$(DOCDIR)/agents
	install -m 0644 *.md LICENSE-MIT LICENSE-APACHE $(DESTDIR)$(DOCDIR)
	install -m 0644 docs/*.md $(DESTDIR)$(DOCDIR)/docs
	install -m 0644 docs/pictures/* $(DESTDIR)$(DOCDIR)/docs/pictures
	install -m 0644 docs/developers/*.md $(DESTDIR)$(DOCDIR)/docs/developers
	install -m 0644 docs/developers/decisions/*.md $(DESTDIR)$(DOCDIR)/docs/developers/decisions
	install -m 0644 agents/*.md $(DESTDIR)$(DOCDIR)/agents
	@if [ -z '$(DESTDIR)' ] && [ -d /run/systemd/system ]; then \
	    systemd-sysusers && systemd-tmpfiles --create belay.conf && systemctl daemon-reload && \
	    journalctl --update-catalog && \
	    { systemctl kill --signal=HUP systemd-logind || true; } && \
	    for unit in libvirtd virtqemud; do ! systemctl is-active --quiet $$unit || systemctl reload $$unit || true; done && \
	    echo 'Installed. Write /etc/cluster/cluster.conf, then: systemctl enable --now belayd'; \
	fi

# The packages contain what `make install` installs. Those of the debug build are for the tests' hosts.
deb rpm:
	@$(if $(filter release,$(PROFILE)),packaging/install-prerequisites package && $(MAKE) --no-print-directory build)
	@$(MAKE) --no-print-directory $(BUILT)/package/$(PROFILE)/$@
	@ls $(BUILT)/package/$(PROFILE)/$@/*.$@

$(BUILT)/package/$(PROFILE)/%: $(addprefix $(BUILT)/$(PROFILE)/,$(INSTALLED)) $(CONSOLE) \
		Makefile daemon/Cargo.toml $(wildcard packaging/* packaging/*/* systemd/* systemd/*/*)
	@packaging/build $* $(PROFILE) $(BUILT) belay-rhcs-compat $(OLD_NAMES) $(OLD_SERVICES)

clean:
	$(CARGO) clean
	rm -rf console/dist console/node_modules
