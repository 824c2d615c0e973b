# make sim          the simulation of a whole mesh, with fixed seeds and stored histories; it needs no root
# make sim-search   the same with new seeds, for SIM_SECONDS (1200) of CPU

SIM     := $(B)/test/sim/sim
SIM_OBJ := $(patsubst %.c,$(O)/%.o,$(call sources,test/sim,*.c))

# The replacements have the parameters of libc, and need few of them.
$(O)/test/sim/%.o $(O)/test/sim/%.tidy: private CFLAGS += -Wno-unused-parameter

$(SIM)-product.o: $(OBJ) $(addprefix test/sim/system/,link.sh interfaces.h unchanged.txt product.ld)
	@echo "  LINK  $@"; mkdir -p $(@D)
	$(Q)test/sim/system/link.sh $@ $(SIM)-stubs.c $(filter --wrap=%,$(subst $(comma), ,$(LDFLAGS))) $(OBJ) $(MBEDLIBS)

# Not position-independent, so that addresses are the same in every run.
$(SIM): $(SIM_OBJ) $(SIM)-product.o
	@echo "  LINK  $@"
	$(Q)$(CC) -I. -no-pie -rdynamic $(FAST_LINKER) -o $@ $^ $(SIM)-stubs.c $(LIBS) -lpthread -lm \
	    $(if $(filter coverage,$(MODE)),--coverage -u __gcov_dump)

SIM_SECONDS ?= 1200
SIM_SEEDS   := 1 50
ifeq ($(MODE)-$(TLS),release-mbedtls)
sim-program: $(SIM)

sim: $(SIM)
	$(Q)$(SIM) histories
	$(Q)test/sim/repeatable.sh $(SIM)
	$(Q)$(SIM) seeds $(SIM_SEEDS)

sim-search: $(SIM)
	$(Q)$(SIM) search $(SIM_SECONDS)
else
# Each simulated process has a copy of all variables, which a shared OpenSSL or a sanitizer rules out.
sim-program sim sim-search: ; $(Q)$(MAKE) --no-print-directory MODE=release TLS=mbedtls $@
endif

.PHONY: sim-program sim sim-search
-include $(SIM_OBJ:.o=.d)
