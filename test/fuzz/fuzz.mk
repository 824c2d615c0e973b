# make fuzz         run each fuzzer for FUZZ_SECONDS (20), and print its coverage; T="http2 dns" or T=network selects,
#                   and SOME=N takes N by SWEEP_SEED
# make fuzz-keep    merge the inputs that make fuzz has found into test/corpus; it takes T too

FUZZ_SECONDS ?= 20
FUZZ_NAMES    = $(patsubst network,$(shell grep -v '^\#' test/fuzz/network.txt),$(T))
FUZZ_CHOSEN   = $(if $(T),$(foreach n,$(FUZZ_NAMES),$(or $(filter %/fuzz_$n,$(FUZZ)),$(error T=$n: there is no such fuzzer))),$(call some_of,$(FUZZ)))
FUZZ_PROGRAMS = $(FUZZ_CHOSEN:build/$(MODE)%=build/fuzz%)

fuzz-programs:
	$(Q)$(MAKE) --no-print-directory -s $(JOBS) MODE=fuzz CC=clang $(FUZZ_PROGRAMS)
fuzz: fuzz-programs
	$(Q)test/fuzz/fuzz.py run --seconds $(FUZZ_SECONDS) $(FUZZ_PROGRAMS)
fuzz-keep: fuzz-programs
	$(Q)test/fuzz/fuzz.py keep $(FUZZ_PROGRAMS)

ifeq ($(MODE),fuzz)
$(FUZZ): $(O)/test/fuzz/mutator.o
$(O)/test/fuzz/mutator.o: CFLAGS += -fno-sanitize=fuzzer-no-link
-include $(O)/test/fuzz/mutator.d
endif

.PHONY: fuzz-programs fuzz fuzz-keep
