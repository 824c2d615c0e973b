# make demo         install what it needs, build, and show a mesh of several hosts; KEEP=1 leaves it running,
#                   SERVERS=3 runs three servers on etcd
# make check        install what it needs, and test every layer and the real binary, in ten minutes; also make test
#                   These two use sudo only to install packages. test/probe.py says what can run without root
# make groups       list the further groups of tests, such as make check-host (root); .ci/run runs all but the long ones
# make release-proof  the long groups but those of emulated machines, in 100 minutes; it leaves out the jobs that
#                   have passed with the same inputs (root)
#                   SWEEP_SEED=N repeats a run's choice of long cases, and SWEEP_SEED=all takes all, for hours
# make release-proof-emulated  the same for make dist and the emulated machines, in 100 minutes (root)
# make deps         install the packages that all groups of CI need, and check Go, Java, Maven and Node.js (root)
# make programs     after make deps, download all else that the groups of CI need; they then run without a network
#
# make quick        the layer check and the fast unit tests, without optimization; T=FOLDER selects a folder
# make unit         unit tests and fuzz corpora; T="pki fuzz" selects folders; make asan and make tsan use sanitizers
# make stories      simulation tests of connections (test/world/world.h)
#                   For unit and stories, SLOW=no leaves out the programs of test/run/slow.txt, and SLOW=only the
#                   others. SOME=N takes N programs by SWEEP_SEED, and THREADS=1 the unit tests that start threads
# make coverage     lines and branches by folder, for the tests in C that need no root and the simulation; it takes
#                   T, SLOW and DEPTH (2)
# make mutants      take each guard of test/mutants/guards.txt out of a copy; its test must fail. M=WORD selects rows
# make e2e          the real binary in network namespaces (root); T=tcp selects a file, T=guard/ a folder
# make repeat       run the end-to-end file T until it fails, at most TIMES (20) times (root)
# make moving-in    programs of Debian, registered as weft service discover proposes, beside a control without weft
#                   (root; twelve minutes, of which WATCH_SECONDS sets ten)
# make soak         threads under load for SOAK_SECONDS (30), under ThreadSanitizer or with SOAK_MODE=asan
# make fresh        demo and check in new Debian 12 and 13 roots (root, debootstrap); FRESH=trixie selects one,
#                   and FRESH_AS=user or container only the row with those rights
# make bench        weft beside other proxies; BENCH_ONLY="rps idle" selects rows, and manual those of the manual
# make breadth      the CPU time of every feature at two sizes, worst first (root); ROWS="dns/* api/site" selects rows,
#                   SEED repeats the inputs of a run, and BINARY names another build
# make load         a server with many agents; AGENTS and CHANGES set the size, SERVERS=3 uses etcd (root)
# make churn        an autoscaling group under calls; MACHINES, REPLACED and MINUTES set the size (root)

# ---- building the tests ----

TESTLIB := $(B)/libweft-test.a
# MODULES=none leaves out a test that includes a module's header, also by a fixture, or has its own table.
# Of the other programs it leaves out each TEST_WITH_MODULES.
$(if $(MODULES),$(eval export WEFT_WITHOUT_MODULES := 1))
OF_MODULES := $(if $(MODULES),"cmd/modules/ $(notdir $(shell grep -rl --include='*.h' '"cmd/modules/' test)))
programs_of = $(patsubst test/%.c,$(B)/test/%,$(if $(MODULES),$(shell \
    grep -LF -e '_modules[] =' $(OF_MODULES:%=-e '%') $1),$1))
TESTS   := $(call programs_of,$(call sources,test/unit,*_test.c))
STORIES := $(call programs_of,$(wildcard test/world/*_test.c))
SOAKS   := $(patsubst test/%.c,$(B)/test/%,$(wildcard test/soak/*_test.c))
LOAD    := $(B)/test/load/agents
MEMBER  := $(B)/test/gossip/member
FUZZ    := $(call programs_of,$(call sources,test/fuzz,fuzz_*.c))
object_of = $(1:$(B)/%=$(O)/%.o)

# All but main(), for tests and fuzzers: a thin archive, of which each program links what it needs.
$(TESTLIB): $(filter-out $(O)/cmd/main.o,$(OBJ))
	@echo "  AR    $@"; mkdir -p $(@D); rm -f $@
	$(Q)ar rcsT $@ $^

# $(B)/weft-OMIT_GUARD and so on lack a safeguard of store/etcd/etcd_parts.h, for test/e2e/servers/test_histories.py.
$(B)/$(NAME)-OMIT_%: $(OBJ)
	@echo "  LINK  $@"
	$(Q)$(CC) $(filter-out -MMD -MP,$(CFLAGS_ALL)) -DETCD_OMIT=OMIT_$* $(LINK) $(LDFLAGS) -o $@ \
	    $(filter store/etcd/%,$(SRC)) $(filter-out $(O)/store/etcd/%,$(OBJ)) $(LDLIBS)

# For valgrind, which must see every object being allocated: test/e2e/agent/test_valgrind.py.
ALLOCATORS := mesh/base/mem.c mesh/base/arena.c
$(B)/$(NAME)-valgrind: $(OBJ)
	@echo "  LINK  $@"
	$(Q)$(CC) $(filter-out -MMD -MP,$(CFLAGS_ALL)) -DFOR_VALGRIND $(LINK) $(LDFLAGS) -o $@ \
	    $(ALLOCATORS) $(filter-out $(ALLOCATORS:%.c=$(O)/%.o),$(OBJ)) $(LDLIBS)

# A module for tests, which is not linked with them.
build/tester.wasm: test/wasm/tester.c test/wasm/proxy_wasm.h
	@echo "  WASM  $<"; mkdir -p $(@D)
	$(Q)clang --target=wasm32 -O2 -nostdlib -ffreestanding -Wall -Wextra -Wl,--no-entry -o $@ $<
$(B)/test/unit/cmd/modules/extensions/wasm/wasm_host_test: | build/tester.wasm

# A group, because pki/mbedtls/accel*.o have what mbedTLS calls.
TESTLIBS = -Wl,--start-group $(MBEDLIBS) $(TESTLIB) -Wl,--end-group $(LDLIBS) $(FAST_LINKER)
# make already uses all cores, and lld's threads would add a quarter to its CPU time.
LLD := -fuse-ld=lld -Wl,--threads=1
FAST_LINKER := $(if $(findstring -fuse-ld,$(LDFLAGS))$(FOR),,$(if $(shell command -v ld.lld),$(LLD)))
# lld's --wrap also redirects calls within an object, so tests that depend on wraps use the product's linker.
$(B)/test/world/% $(if $(MBEDLIBS),$(B)/test/unit/pki/% $(B)/test/unit/proxy/wire/tls%): private FAST_LINKER :=

# A NULL ends the test that meets it, so this warning says nothing there.
$(O)/test/%.o: CFLAGS += -Wno-null-dereference
# Optimizing the tests would take longer than running them. Fuzzers and emulated processors do need it.
ifeq ($(filter fuzz,$(MODE))$(FOR),)
$(O)/test/unit/%.o $(O)/test/world/%.o $(O)/test/fuzz/%.o: CFLAGS += -O0 -U_FORTIFY_SOURCE -Wno-uninitialized
endif

ifeq ($(MODE),quick)
# One shared library, so that a change of a source links it alone, and not every test program.
$(B)/libweft.so: $(filter-out $(O)/cmd/main.o,$(OBJ))
	@echo "  LINK  $@"; mkdir -p $(@D)
	$(Q)$(CC) -shared $(LDFLAGS) $(FAST_LINKER) -Wl,-soname,"$$PWD/$@" -o $@ $^ \
	    -Wl,--whole-archive $(MBEDLIBS) -Wl,--no-whole-archive $(call libraries,.) -lpthread -lm
$(TESTS): $(B)/%: $(O)/%.o | $(B)/libweft.so
	@mkdir -p $(@D)
	$(Q)$(CC) $(LDFLAGS) $(FAST_LINKER) -o $@ $< $| -Wl,--as-needed $(call libraries,.) -lpthread -lm -lcmocka
else
$(TESTS) $(SOAKS) $(LOAD) $(MEMBER): $(B)/%: $(O)/%.o $(TESTLIB)
	@mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(LINK) $(LDFLAGS) -o $@ $^ $(TESTLIBS) -lcmocka
endif

$(B)/test/world/%_test: $(O)/test/world/%_test.o $(O)/test/world/chaos.o $(TESTLIB)
	@mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(LINK) $(LDFLAGS) $(WRAP:%=-Wl$(comma)--wrap=%) -o $@ $^ $(TESTLIBS) -lcmocka

# Outside MODE=fuzz a fuzzer is linked with replay.c, so that any compiler can run its corpus.
REPLAY := $(if $(filter fuzz,$(MODE)),,$(O)/test/fuzz/replay.o)
# The linker's options for each function that an object replaces.
wraps_of = $$(nm --defined-only $1 | sed -n 's/.* T __wrap_/-Wl,--wrap=/p')
$(filter %/fuzz_tls,$(FUZZ)): private FAST_LINKER :=
$(FUZZ): $(B)/%: $(O)/%.o $(REPLAY) $(TESTLIB)
	@mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(LDFLAGS) $(if $(filter fuzz,$(MODE)),-fsanitize=fuzzer,$(LINK)) \
	    $(call wraps_of,$<) -o $@ $(filter %.o %.a,$^) $(TESTLIBS) -lcmocka

# ---- running them ----

PROBE := test/probe.py
RUN_PROGRAMS := $(PROBE) run /usr/bin/python3 -B test/run/run_programs.py
# These make network namespaces, or listen at port 53.
ROOT_TESTS := $(filter $(B)/test/unit/cmd/agent/capture/% $(B)/test/unit/cmd/agent/ruleset/% \
    %/resolver_test %/endpoint_names_test %/backlog_test,$(TESTS))
FOLDERS    := $(patsubst test/unit/%,%,$(T:%/=%))
CHOSEN     := $(if $(T),$(foreach f,$(FOLDERS),$(filter $(B)/test/unit/$f/% \
    $(B)/test/unit/$f_test $(B)/test/$f/%,$(TESTS) $(FUZZ))),$(TESTS) $(FUZZ))
$(if $(filter unit coverage quick quick-tests,$(MAKECMDGOALS)),$(if $(CHOSEN),,$(error T=$(T): test/unit has no such folder or test)))
SLOW_TESTS := $(addprefix $(B)/test/,$(shell grep -v '^\#' test/run/slow.txt))
$(if $(filter-out no only,$(SLOW)),$(error SLOW=$(SLOW): use SLOW=no or SLOW=only))
by_speed    = $(if $(filter only,$(SLOW)),$(filter $(SLOW_TESTS),$1),$(filter-out $(if $(SLOW),$(SLOW_TESTS)),$1))
some_of     = $(if $(SOME),$(shell test/sweeps.py $(SOME) $1),$1)
# A test that starts threads has one of these words, or includes a fixture that has one.
OF_THREADS  = grep -rlE 'pthread_create|clock_thaw|offload_|crypto_submit|dns_thread|etcd_store' test/unit
THREADED    = $(patsubst test/%.c,$(B)/test/%,$(shell $(OF_THREADS); \
    $(OF_THREADS) --include='*.h' | xargs -n1 basename | grep -rlFf - test/unit))
UNITS      := $(call some_of,$(call by_speed,$(if $(THREADS),$(filter $(THREADED),$(CHOSEN)),$(CHOSEN))))
QUICK      := $(filter-out $(FUZZ) $(ROOT_TESTS) $(SLOW_TESTS),$(CHOSEN))

unit: $(UNITS)
	$(if $(UNITS),@$(RUN_PROGRAMS) $(UNITS))

quick: ; $(Q)$(MAKE) --no-print-directory $(JOBS) MODE=quick layers quick-tests
quick-tests: $(QUICK)
	$(if $(QUICK),@$(RUN_PROGRAMS) --quiet $(QUICK),@echo "the tests of $(T) are slow or need root: make unit T=$(T)")

# The programs that only long groups and benchmarks run, so that CI at least compiles them.
test-objects: $(call object_of,$(SOAKS) $(LOAD) $(MEMBER)) $(TRAINING)

MUTANTS := /usr/bin/python3 -B test/mutants/mutants.py
mutants:
	$(Q)programs=$$($(MUTANTS) programs $(B) "$(M)") && $(MAKE) --no-print-directory $(JOBS) $$programs
	$(Q)$(MUTANTS) run $(B) "$(M)" --compile $(CC) $(CFLAGS_ALL) --link $(LINK) $(LDFLAGS) --libraries $(TESTLIBS) -lcmocka

stories: $(call some_of,$(call by_speed,$(STORIES)))
	@$(RUN_PROGRAMS) $^

# A cached object from another folder would write its counts there.
coverage: check-deps
	$(Q)CCACHE_DISABLE=1 $(MAKE) --no-print-directory $(JOBS) MODE=coverage CC=gcc covered-tests
COVERED_SIM := $(if $(T)$(VARIANT)$(filter only,$(SLOW)),,$(B)/test/sim/sim)
covered-tests: $(filter-out $(ROOT_TESTS),$(UNITS)) $(if $(T),,$(call by_speed,$(STORIES))) | $(OBJ) $(COVERED_SIM)
	$(Q)find $(O) -name '*.gcda' -delete
	@$(RUN_PROGRAMS) --quiet $^; code=$$?; \
	    $(if $(COVERED_SIM),$(COVERED_SIM) histories && $(COVERED_SIM) seeds $(SIM_SEEDS) || code=1;) \
	    /usr/bin/python3 -B test/run/folder_coverage.py $(DEPTH:%=--depth %) $(OBJ) && exit $$code
build/coverage/test/%.o: private FLAGS_coverage := -O0
.PHONY: coverage covered-tests

SOAK_MODE ?= tsan
soak: ; $(Q)$(MAKE) --no-print-directory MODE=$(SOAK_MODE) soaks
soaks: $(SOAKS)
	@set -e; for t in $(SOAKS); do $$t; done

asan:  ; $(Q)$(MAKE) --no-print-directory MODE=asan unit
tsan:  ; $(Q)$(MAKE) --no-print-directory MODE=tsan unit

deps:
	$(Q)DEPS=$(DEPS) $(PACKAGES) install $(BUILD) demo package check test

GROUPS := $(shell sed -n 's/^\[\(check.*\)\]$$/\1/p' test/run/groups.toml)
$(GROUPS): export WEFT_VARIANT := $(VARIANT)
$(GROUPS): check-deps
	$(Q)test/run/groups.py $@

check-deps:
	$(Q)$(PACKAGES) install $(BUILD) demo check
	$(Q)/usr/bin/python3 -c 'import sys; sys.version_info >= (3, 10) or sys.exit("The tests need Python 3.10 as /usr/bin/python3.")'

test: check

release-proof: check-deps
	$(Q)test/run/groups.py --proof

release-proof-emulated: check-deps
	$(Q)test/run/groups.py --emulated
.PHONY: release-proof-emulated

groups:
	$(Q)test/run/groups.py --list

E2E = $(if $(VARIANT),WEFT_BIN="$${WEFT_BIN:-$$PWD/$(B)/$(NAME)}" )$(PROBE) run /usr/bin/python3 -B -m pytest \
    -q -p no:cacheprovider --tb=short -rsfE \
    $(if $(T),$(or $(wildcard test/e2e/*/test_$(T).py),$(wildcard test/e2e/$(T)),$(T)),test/e2e)
e2e: all build/tester.wasm
	$(Q)$(E2E)

TIMES ?= 20
repeat: all build/tester.wasm
	$(if $(T),,$(error name a file, as in: make repeat T=tcp))
	$(Q)for n in $$(seq $(TIMES)); do echo "run $$n of $(TIMES)"; $(E2E) -x || exit; done

programs: all
	$(Q)/usr/bin/python3 test/harness/programs.py
	$(Q)/usr/bin/python3 test/harness/runtimes.py
	$(Q)/usr/bin/python3 test/harness/npm.py
	$(Q)/usr/bin/python3 test/harness/real_envoy.py
	$(Q)/usr/bin/python3 test/harness/grpc_peers.py
	$(Q)test/lint/style.sh --install

moving-in:
	$(Q)$(PACKAGES) install $(BUILD) demo package check test
	$(Q)CHECK_LONG=1 $(MAKE) --no-print-directory e2e T=proposals

demo:
	$(Q)$(PACKAGES) install $(BUILD) demo $(if $(filter-out 1,$(SERVERS)),etcd)
	$(Q)SERVERS=$(SERVERS) test/demo/demo.sh probe
	$(Q)$(MAKE) --no-print-directory $(JOBS) all
	$(Q)KEEP=$(KEEP) SERVERS=$(SERVERS) $(if $(VARIANT),WEFT_BIN="$$PWD/$(B)/$(NAME)") test/demo/demo.sh

fresh:
	$(Q)test/fresh.sh

# What a server of many agents costs: AGENTS, CHANGES, SERVERS (test/load/run).
load: all $(LOAD)
	$(Q)test/load/run

churn: all
	$(Q)/usr/bin/python3 test/load/churn.py

# The commit of the newest release in the changelog.
LAST_RELEASE = $(shell grep -m1 -oE '\| [0-9a-f]{7,} \|' docs/changelog.md | tr -d '| ')

bench: $(LOAD) build/tester.wasm
	$(Q)set -e; for tls in $(TLS_CHOICES); do TLS=$$tls $(PACKAGES) install $(BUILD) profile; \
	    $(MAKE) --no-print-directory $(JOBS) TLS=$$tls GUIDED=$(or $(GUIDED),1) all; done
	$(Q)$(MAKE) --no-print-directory -s -C test/bench
	$(Q)LAST_RELEASE=$(LAST_RELEASE) test/bench/bench.sh

breadth: deps
	$(Q)$(MAKE) --no-print-directory $(JOBS) all build/tester.wasm
	$(Q)set -f; test/bench/breadth.py --binary $(or $(BINARY),$(B)/$(NAME)) $(SEED:%=--seed %) $(ROWS)

.PHONY: unit quick quick-tests test-objects mutants stories soak soaks asan tsan deps $(GROUPS)
.PHONY: check-deps test release-proof groups e2e repeat programs moving-in demo fresh load churn bench breadth
.SECONDARY: $(call object_of,$(TESTS) $(FUZZ) $(STORIES) $(SOAKS)) $(REPLAY) $(O)/test/world/chaos.o
-include $(call headers_of,$(call object_of,$(TESTS) $(STORIES) $(SOAKS) $(LOAD) $(MEMBER) $(FUZZ)))
