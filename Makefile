# make              build build/release/weft; installs nothing, and names the packages that are missing
# make TLS=openssl  build build/release-openssl/weft on the system's OpenSSL; the other targets take TLS= too
# make MODULES=none build build/release-core/weft without the optional features, for tests; make check takes it too
# make GUIDED=1     optimize with a profile of test/world/ordinary_test.c, as for the packages
# make build-deps   install the packages that a build needs
# make clean        remove objects and programs, but not mbedTLS
# make help         print this list

# This file builds the program. Sources are found by wildcard, so a new file needs no entry here.
# The other targets are in the files of PARTS, each of which begins with its lines of make help.
PARTS := test/tests.mk test/fuzz/fuzz.mk test/sim/sim.mk test/lint/lint.mk systemd/dist/packages.mk

NAME   := weft
MODE   ?= release
PREFIX ?= /usr/local
# The library for TLS and cryptography. Sources in a folder with a library's name are compiled only for that library.
DEFAULT_TLS := mbedtls
TLS_CHOICES := mbedtls openssl
export TLS ?= $(DEFAULT_TLS)
$(if $(filter-out 1,$(words $(TLS)))$(filter-out $(TLS_CHOICES),$(TLS)),$(error TLS=$(TLS): use one of: $(TLS_CHOICES)))
$(if $(filter-out none,$(MODULES)),$(error MODULES=$(MODULES): use MODULES=none, or leave it out))
VARIANT := $(subst $() ,-,$(strip $(filter-out $(DEFAULT_TLS),$(TLS)) $(MODULES:none=core)))
sources  = $(sort $(shell find $1 -name '$2' $(if $(MODULES),! -path '*cmd/modules/*') \
    $(foreach l,$(filter-out $(TLS),$(TLS_CHOICES)),! -path '*/$l/*')))
# pki/mbedtls.sh builds mbedTLS in $(DEPS); MBEDTLS_ARCHIVE=FILE spares its download. pki/mbedtls/accel*.c replace its
# slowest primitives, unless ACCEL=0.
ACCEL  ?= 1
STOCK  := $(filter 0,$(ACCEL))
$(if $(SYSTEM_MBEDTLS),$(error SYSTEM_MBEDTLS is gone, because weft needs mbedTLS's internal headers; \
    without a network, use MBEDTLS_ARCHIVE=FILE))
DEPS   ?= build/deps
# Objects are the same for both libraries, and are in $(O). What is linked is in $(B).
O      := build/$(MODE)$(if $(STOCK),-stock)
V      ?= 0
# FOR=x86_64 or aarch64 builds with the toolchain of make dist, and links all libraries statically.
ifdef FOR
override DEPS := build/dist-work/$(FOR)
override CC   := $(CURDIR)/$(DEPS)/toolchain/cc
export CC
O := $(DEPS)/objects
endif
B      := $(O)$(VARIANT:%=-%)
Q      := $(if $(filter 0,$(V)),@,)

VERSION := 0.9.0
RELEASED := 2027-01-05
# git archive writes the commit into .commit. Other copies without git can say: make COMMIT=...
COMMIT  := $(shell { grep -E '^[0-9a-f]{40}' .commit || { test -e .git && git rev-parse HEAD; } \
    || echo unknown; } 2>/dev/null | cut -c1-12)
SRC     := $(call sources,mesh store pki proxy cmd,*.c) $(if $(MODULES),test/no_modules.c)
SRC     := $(if $(STOCK),$(filter-out pki/mbedtls/accel%,$(SRC)),$(SRC))
OBJ     := $(SRC:%.c=$(O)/%.o)

comma    := ,
MBEDTLS  := $(DEPS)/mbedtls$(if $(STOCK),,-accel)
PACKAGES := systemd/packages.sh
BUILD    := build
MBEDINC  := -isystem $(MBEDTLS)/include

WARN   := -Wall -Wextra -Wformat=2 -Wshadow -Wconversion -Wcast-qual -Wwrite-strings \
          -Wpointer-arith -Wundef -Wvla -Wstrict-prototypes -Wmissing-prototypes \
          -Wold-style-definition -Wnull-dereference -Wimplicit-fallthrough $(if $(CI),-Werror)
PROBED := $(shell systemd/hardening.sh $(CC))
FORTIFY := $(shell systemd/build/fortify.sh $(CC))
HARDEN  = -fstack-protector-strong -fstack-clash-protection $(if $(filter -O0,$(OPTIMIZE)),,$(FORTIFY)) -fPIE $(PROBED)
LINK   := -pie -Wl,--build-id,-z,relro,-z,now,-z,noexecstack
# The libraries of systemd/build/libraries.txt whose column MAKE matches the pattern.
listed = $(addprefix -l,$(subst $(comma), ,$(shell TLS=$(TLS) systemd/build/libraries.sh $(FOR) \
    | awk '$$4 ~ /$1/ { print $$3 }')))
# Fedora and Arch have no static archives. There, Nettle is linked as a shared library, and also does the work of
# ipsec-mb.
NO_ARCHIVE := $(if $(FOR),,$(foreach l,$(call listed,static),$(if $(findstring /,$(shell $(CC) -print-file-name=$(l:-l%=lib%.a) 2>/dev/null)),,$l)))
UNUSED    := $(filter -lIPSec_MB,$(NO_ARCHIVE))
libraries  = $(filter-out $(UNUSED),$(call listed,$1))
OLD_GLIBC := $(if $(FOR),$(O)/systemd/dist/old_glibc.o)
ALL_LIBS  := -Wl,-Bstatic $(call libraries,.) -Wl,-Bdynamic $(OLD_GLIBC) -static-libgcc -ldl
LIBS   := $(if $(FOR),$(ALL_LIBS),-Wl,-Bstatic $(filter-out $(NO_ARCHIVE),$(call libraries,static)) -Wl,-Bdynamic \
              $(filter-out $(UNUSED),$(NO_ARCHIVE)) $(call libraries,shared))
LDLIBS += $(MBEDLIBS) $(LIBS) -lpthread -lm

ifeq ($(TLS),mbedtls)
MBEDLIBS  := $(addprefix $(MBEDTLS)/lib/lib,mbedtls.a mbedx509.a mbedcrypto.a)
MBEDBUILT := $(MBEDTLS)/stamp
# The primitives of pki/mbedtls/accel*.c for which mbedTLS has no _ALT option.
ACCELERATED := $(if $(STOCK),,ecp_mul mpi_exp_mod chachapoly_encrypt_and_tag chachapoly_auth_decrypt)
override LDFLAGS += $(ACCELERATED:%=-Wl$(comma)--wrap=mbedtls_%)
# What mbedTLS has no option for, in pki/mbedtls and proxy/wire/mbedtls.
override LDFLAGS += $(foreach f,x509_crt_parse_der x509_crt_verify_restartable ssl_read_record \
    ssl_write_sig_alg_ext,-Wl$(comma)--wrap=mbedtls_$f)
# mbedTLS may have been built by a gcc with a newer assembler. Relaxing its "push", Debian 12's ld makes that a "call".
override LDFLAGS += $(if $(findstring clang,$(CC)),-Wl$(comma)--no-relax)
endif

OPTIMIZE      ?= -O2 -g
FLAGS_release := $(OPTIMIZE) $(HARDEN)
FLAGS_quick   := -O0 -g -fPIC -Wno-uninitialized
FLAGS_asan    := -O1 -g1 -fno-omit-frame-pointer -fsanitize=address,undefined -fno-sanitize-recover=all
FLAGS_tsan    := -O1 -g -fno-omit-frame-pointer -fsanitize=thread
FLAGS_coverage := -O0 --coverage -fdata-sections -Wno-uninitialized
FLAGS_fuzz    := -O1 -g -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=all -DFUZZING
CFLAGS_ALL     = -std=gnu2x -D_GNU_SOURCE -DWEFT_VERSION='"$(VERSION)"' -DWEFT_RELEASED='"$(RELEASED)"' \
    -I. $(MBEDINC) -MMD -MP $(WARN) $(FLAGS_$(MODE)) $(CFLAGS)

# The code that a call passes. GUIDED=1 optimizes it as a whole, and with a profile; that needs gcc and -O2.
HOT       := $(filter $(shell grep -v '^\#' test/world/guided.txt),$(SRC))
IS_GUIDED := $(if $(filter 1,$(GUIDED)),$(if $(filter -O2,$(FLAGS_$(MODE))),$(if $(findstring clang,$(shell $(CC) --version)),,yes)))
$(if $(filter 1,$(GUIDED)),$(if $(IS_GUIDED),,$(shell echo "note: only gcc with -O2 uses the profile, so this build has none" >&2)))
# The build without a profile shows the warnings.
WHOLE     := -w -flto=auto -fno-plt --param hot-bb-count-ws-permille=999
LINKED    := $(if $(IS_GUIDED),$(WHOLE) \
    $(foreach c,$(SRC),$(if $(filter $c,$(HOT)),$(B)/guided,$(O))/$(c:.c=.o)),$(OBJ))
LINK_KIND := $(B)/linked-$(TLS)-$(if $(IS_GUIDED),guided,plain)

all: $(B)/$(NAME)

# With gcc's shared runtimes, UBSan ignores log_path, and its reports are lost with a daemon's output.
RUNTIMES = $(if $(filter asan,$(MODE)),$(if $(findstring clang,$(shell $(CC) --version)),,-static-libasan -static-libubsan))
# The second name lets the tests have both builds at once.
$(B)/$(NAME): $(LINK_KIND)
$(B)/$(NAME) $(B)/$(NAME)-guided: $(filter %.o,$(LINKED)) $(OLD_GLIBC)
	@echo "  LINK  $@"; mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(LINK) $(LDFLAGS) $(RUNTIMES) -o $@ $(LINKED) $(LDLIBS)
$(B)/linked-%:
	$(Q)mkdir -p $(@D); rm -f $(B)/linked-*; touch $@

$(O)/%.o: %.c | has-packages $(MBEDBUILT)
	@echo "  CC    $<"; mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) -c -o $@ $<

$(patsubst %.c,$(O)/%.o,$(shell find mesh pki proxy test -path '*/mbedtls/*.c')): $(MBEDTLS)/stamp

$(O)/pki/mbedtls/gcm_vector.o: CFLAGS_ALL += $(if $(UNUSED),-DWITHOUT_IPSEC_MB)

# The version is compiled into several objects.
$(OBJ): $(O)/version-$(VERSION)-$(RELEASED)
$(O)/version-%:
	$(Q)mkdir -p $(@D); rm -f $(O)/version-*; touch $@

$(O)/cmd/main.o: CFLAGS_ALL += -DWEFT_COMMIT='"$(COMMIT)"'
$(O)/cmd/main.o: $(O)/commit-$(COMMIT)
$(O)/commit-%:
	$(Q)mkdir -p $(@D); rm -f $(O)/commit-*; touch $@

INSTALLED := $(wildcard systemd/weft-* systemd/*.conf systemd/debian/*.conf systemd/debian/*.sh)
EMBEDDING := $(O)/cmd/host/install/installation_files.o $(O)/cmd/host/install/before_upgrade.o
$(EMBEDDING): $(INSTALLED)
$(EMBEDDING): CFLAGS_ALL += -DINSTALLED_SUM=$(firstword $(shell cat $(INSTALLED) | cksum))
# A text in its object file.
$(O)/cmd/modules/extensions/wasm/wasm_engine.o: $(wildcard cmd/modules/extensions/wasm/*.js)
SHAPES := cmd/common/shapes.yaml cmd/server/api/shapes.yaml cmd/agent/local/shapes.yaml
$(O)/cmd/server/api/openapi.o $(O)/cmd/agent/local/admin.o: $(SHAPES)
$(O)/cmd/server/api/openapi.o $(O)/cmd/agent/local/admin.o: CFLAGS_ALL += -DSHAPES_SUM=$(firstword \
    $(shell cat $(SHAPES) | cksum))
# The files of the console; its folders change when one is removed. The sum is for compiler caches, which overlook
# .incbin.
PAGE := $(sort $(shell find cmd/modules/console/page -type f ! -name '.*' ! -name '*.ts'))
$(O)/cmd/modules/console/common/files.o: $(PAGE) $(sort $(dir $(PAGE)))
$(O)/cmd/modules/console/common/files.o: CFLAGS_ALL += -DCONSOLE_SUM=$(firstword $(shell cat $(PAGE) | cksum))
$(O)/cmd/modules/console/common/files.o: CFLAGS_ALL += \
    -DCONSOLE_FILES='"$(subst $() ,$(comma),$(PAGE:cmd/modules/console/page/%=%))"'
# snapshot_members_test reads its debug information.
$(O)/mesh/snapshot/snapshot_print.o: CFLAGS_ALL += -g -fno-eliminate-unused-debug-types

# Stories turn the loops themselves and stand between the proxy and the kernel: test/world/chaos.h.
WRAP  := readv recv __recv_chk send sendmsg connect accept4 clock_gettime io_read \
    crypto_has_threads crypto_submit worker_start

# The profile: how often each branch is taken, and which values are usual. It is the same in every build, so that
# packages are reproducible. Only the addresses of objects are left to chance, unless setarch may fix them. A build
# with FOR uses that of this machine's build.
PROFILE  := build/profile$(VARIANT:%=-%)
TRAINING := $(addprefix $(O)/test/world/,ordinary_test.o chaos.o training.o $(if $(MBEDLIBS),,openssl/training.o))
ifndef FOR
profile: $(if $(IS_GUIDED),$(PROFILE)/stamp)
# Each object has the absolute path of its counts, so a cached one from another folder would write them there.
$(PROFILE)/%.o: %.c $(MBEDBUILT) $(O)/version-$(VERSION)-$(RELEASED) | has-packages
	@echo "  CC    $< (to count)"; mkdir -p $(@D)
	$(Q)CCACHE_DISABLE=1 $(CC) $(CFLAGS_ALL) -g0 -w -fprofile-generate -c -o $@ $<
# Those paths change the program's size. The heap follows .bss, whose address is fixed, because caches hash pointers.
$(PROFILE)/stories: $(TRAINING) $(HOT:%.c=$(PROFILE)/%.o) \
    $(filter-out $(HOT:%.c=$(O)/%.o) $(O)/cmd/main.o,$(OBJ)) test/world/guided.txt
	$(Q)$(CC) $(CFLAGS_ALL) $(LINK) $(LDFLAGS) $(WRAP:%=-Wl$(comma)--wrap=%) -fprofile-generate \
	    -Wl,-Tbss=0x8000000 -o $@ $(filter %.o,$^) $(LDLIBS) -lcmocka
# The stories use real sockets, and a few counts differ in some runs. So two runs in a row must agree.
$(PROFILE)/stamp: $(PROFILE)/stories
	@echo "  TRAIN $<"
	$(Q)fix="setarch -R"; $$fix true 2>/dev/null || { fix=; echo "note: setarch -R is refused here, so builds may differ"; }; \
	    last=; for run in $$(seq 8); do \
	        find $(@D) -name '*.gcda' -delete; env -i $$fix $< >$@.log 2>&1 || { cat $@.log; exit 1; }; \
	        sum=$$(find $(@D) -name '*.gcda' | sort | xargs cat | cksum); \
	        [ -n "$$fix" ] && [ "$$sum" != "$$last" ] || exit 0; last=$$sum; \
	    done; echo "note: no two runs gave the same counts, so builds may differ"
	$(Q)touch $@
endif
# What no story runs is optimized for size, except in mesh, which the server uses too.
$(B)/guided/mesh/%.o: private WHOLE += -fprofile-partial-training
$(B)/guided/%.o: %.c $(PROFILE)/stamp $(MBEDBUILT) | has-packages
	@echo "  CC    $< (guided)"; mkdir -p $(@D); cp $(PROFILE)/$*.gcda $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(WHOLE) -Wno-coverage-mismatch -fprofile-use -c -o $@ $<

has-packages:
	$(Q)$(PACKAGES) check $(BUILD)

# The script decides whether the library is current, and touches the stamp only if it builds.
$(MBEDTLS)/stamp: has-packages
	$(Q)pki/mbedtls.sh $(if $(STOCK),--stock) $(DEPS)

build-deps:
	$(Q)$(PACKAGES) install $(BUILD)

# For a make that a recipe starts.
JOBS := $(if $(filter -j%,$(MAKEFLAGS)),,-j$(shell nproc))

clean: ; rm -rf $(foreach d,release profile quick asan tsan fuzz coverage,build/$d build/$d-*core $(TLS_CHOICES:%=build/$d-%))

help:
	@for file in Makefile $(PARTS); do sed -n '/^$$/{p;q;}; s/^# \{0,1\}//p' $$file; done

# Only for objects that exist, because another make may be writing the list of one that does not.
headers_of = $(patsubst %.o,%.d,$(wildcard $1))
# Searching the built-in rules would take most of the time of a make that has nothing to do.
.SUFFIXES:

include $(PARTS)

.PHONY: all profile has-packages build-deps clean help
-include $(call headers_of,$(OBJ) $(HOT:%.c=$(PROFILE)/%.o) $(HOT:%.c=$(B)/guided/%.o) $(TRAINING))
