# Load generator, origin and the simplest proxy, into build/bench of the tree.
CFLAGS ?= -O2 -g -Wall -Wextra
OUT    := $(abspath ../../build/bench)
all: $(OUT)/origin $(OUT)/hload $(OUT)/floor
$(OUT)/%: src/%.c
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) -o $@ $< -pthread
clean:
	rm -rf $(OUT)
.PHONY: all clean
