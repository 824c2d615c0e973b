# make lint         clang-tidy, clang-format, flake8, mypy, eslint, tsc; F="FILE ..." selects files, and NEW=1
#                   limits clang's checks to those that have changed since the last release, SOME=N to N by SWEEP_SEED
# make format       format the files that make lint checks; F="FILE ..." selects files
# make layers       check includes against test/lint/layers.txt; V=1 prints the graph
# make reference    write docs/reference and the maps of the tree from the tables in the sources

reference: all
	$(Q)$(B)/$(NAME) reference docs/reference
	$(Q)/usr/bin/python3 -B test/lint/reference.py docs/reference
	$(Q)/usr/bin/python3 -B test/lint/upgrade_steps.py
	$(Q)/usr/bin/python3 -B test/lint/layers.py --maps
	$(Q)/usr/bin/python3 -B test/istio/differences.py
	$(Q)/usr/bin/python3 -B test/harness/envoy_differences.py

layers:
	$(Q)/usr/bin/python3 -B test/lint/layers.py $(if $(Q),,--graph)
	$(Q)/usr/bin/python3 -B -m pytest -q -p no:cacheprovider -rsfE test/lint --ignore test/lint/test_c_strings.py
	$(Q)test/behaviours.sh

# The objects whose sources tidy.py checks. The compiler has listed their headers.
TIDY := $(patsubst %.c,$(O)/%.o,$(if $(F),$(filter %.c,$(F)),$(shell find mesh store pki proxy cmd \
    $(addprefix test/,unit world sim soak fuzz fault) -name '*.c')))
ifdef NEW
# Without the history, all files are checked. One that has only moved, or whose includes have, counts as unchanged.
TIDY := $(filter $(patsubst %.c,$(O)/%.o,$(shell git cat-file -e $(LAST_RELEASE) 2>/dev/null && \
            git diff -M -U0 -I'^.include' $(LAST_RELEASE) -- '*.c' | sed -n 's|^+++ b/||p' && \
            git ls-files --others --exclude-standard '*.c' || echo %.c) cmd/main.c),$(TIDY))
endif

# The compiler reports unused parameters, in the folders that do not allow them.
lint: $(TIDY)
	$(Q)/usr/bin/python3 -B test/lint/tidy.py build/lint $(call some_of,$(TIDY:.o=.d)) \
	    -- $(filter-out -MMD -MP $(PROBED),$(CFLAGS_ALL)) -Wno-unused-parameter \
	    -DWEFT_COMMIT='"commit"' -DCONSOLE_FILES='"file"'
	$(Q)test/lint/style.sh $(F)
	$(Q)/usr/bin/python3 -B test/lint/json_literals.py
	$(Q)/usr/bin/python3 -B test/lint/uninitialized.py $(F)
	$(Q)/usr/bin/python3 -B test/lint/bare_writes.py
	$(Q)/usr/bin/python3 -B test/lint/system_calls.py $(filter-out $(O)/test/%,$(TIDY)) $(MBEDLIBS)

format:
	$(Q)test/lint/style.sh --fix $(F)

.PHONY: reference layers lint format
-include $(call headers_of,$(filter-out $(OBJ),$(TIDY)))
