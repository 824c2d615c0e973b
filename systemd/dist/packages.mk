# make install      binary, units, manual pages, completions, documents; honours DESTDIR and PREFIX
# make uninstall    remove them
# make deb          build/weft_VERSION_ARCH.deb, for this Debian and later ones; installs what it needs (root)
# make tarball      build/weft-VERSION-ARCH.tar.gz, for Linux with a glibc as new as this machine's
# make dist         a release in build/dist, with each TLS library, for x86-64 and arm64 with glibc 2.28
#                   (docs/development/releasing.md); installs what it needs (root)
# make components   list the libraries of a new release in systemd/dist/released; installs what it needs (root)
# make advisories   fail on a vulnerability of the release's libraries that is not assessed; TRACKER=FILE and
#                   LISTS="*.cdx.json" or LISTS=installed set other inputs
# make docs         the manual as a site with search, in build/site; needs mkdocs
# make pictures     draw docs/pictures again, and take the screenshots of the console (root)

# What an installation consists of, once: a tree under $(STAGE), which install copies and uninstall takes away by
# its names. Units are installed disabled: `systemctl enable --now weft-server` after init, weft-agent after join.
STAGE := $(B)/stage
stage: all
	$(Q)rm -rf $(STAGE) $(STAGE).root; $(B)/$(NAME) install --root $(STAGE).root --prefix $(PREFIX) >/dev/null
	$(Q)mv $(STAGE).root$(PREFIX) $(STAGE); rm -rf $(STAGE).root; mkdir -p $(STAGE)/share/doc/weft
	$(Q)cp -r LICENSE README.md docs $(STAGE)/share/doc/weft/

install: stage
	$(Q)cd $(STAGE) && find . -type f | while read -r f; do \
	    m=644; [ "$${f#./bin/}" = "$$f" ] || m=755; install -D -m $$m "$$f" "$(DESTDIR)$(PREFIX)/$$f"; done

# Folders that are not ours alone go only from a DESTDIR, and only empty ones.
uninstall: stage
	$(Q)cd $(STAGE) && find . -type f | while read -r f; do rm -f "$(DESTDIR)$(PREFIX)/$$f"; done
	$(Q)[ ! -d "$(DESTDIR)$(PREFIX)/share/doc/weft" ] || find "$(DESTDIR)$(PREFIX)/share/doc/weft" -type d -empty -delete
	$(Q)[ -z "$(DESTDIR)" ] || find "$(DESTDIR)" -mindepth 1 -type d -empty -delete

SITE := build/site/index.html
docs: $(SITE)
$(SITE): $(shell find docs systemd/site -type f)
	$(Q)$(PACKAGES) check docs
	$(Q)/usr/bin/python3 -B -m mkdocs build --quiet -f systemd/site/mkdocs.yml -d "$$PWD/$(@D)"

pictures: all
	$(Q)/usr/bin/python3 -B systemd/site/diagrams.py
	$(Q)PYTHONPATH=test/harness:test/mocks /usr/bin/python3 -B test/demo/screenshots.py

# build/weft_VERSION_ARCH.deb, for this release of Debian and later ones. debhelper works in a copy below build/.
deb:
	$(Q)$(PACKAGES) install $(BUILD) profile package
	$(Q)$(MAKE) --no-print-directory $(JOBS) GUIDED=$(or $(GUIDED),1) deb-package
DEB     := $(B)/deb/weft
COMPONENTS := systemd/dist/components.py $(VERSION) $(MBEDTLS)
# Each library's build is a version of the same package, so dpkg changes between them as in an upgrade. apt's pin
# (systemd/debian/*.pref) follows the suffix, so only mbedTLS goes without one, and only as the default.
FULL_VERSION := $(VERSION)$(if $(filter-out mbedtls,$(TLS) $(DEFAULT_TLS)),+$(TLS))
full-version: ; @echo $(FULL_VERSION)
# A release has both in one repository, where a host without a pin takes the higher. "~" sorts before all else.
deb-version: ; @echo $(if $(VARIANT),$(VERSION)~+$(TLS),$(FULL_VERSION))
PACKAGE  = build/weft_$(FULL_VERSION)_$(shell dpkg --print-architecture).deb
deb-package: all
	$(Q)$(MAKE) --no-print-directory PREFIX=/usr STAGE=$(DEB)/stage $(PACKAGE) && echo $(PACKAGE)
build/weft_%.deb: $(B)/$(NAME) $(SITE) README.md LICENSE $(shell find docs systemd -type f)
	$(Q)[ "$$(dpkg-parsechangelog -l systemd/debian/changelog -S Version)" = $(VERSION) ] || \
	    { echo "systemd/debian/changelog has no entry for $(VERSION)"; exit 1; }
	$(Q)rm -rf $(B)/deb; $(MAKE) --no-print-directory stage && cp -r systemd/debian $(DEB)/debian
	$(Q)sed -i '1s/($(VERSION))/($(FULL_VERSION))/' $(DEB)/debian/changelog
	$(Q)$(COMPONENTS) $(STAGE)/share/doc/weft && cp -r build/site $(STAGE)/share/doc/weft/html
	$(Q)cd $(DEB) && env -u MAKEFLAGS -u MAKELEVEL -u MFLAGS dpkg-buildpackage -b --no-sign >../log 2>&1 \
	    || { cat ../log; exit 1; }
	$(Q)cp $(B)/deb/$(@F) $@

# build/weft-VERSION-ARCH.tar.gz, to be unpacked below /usr/local: `tar -C /usr/local --strip-components=1 -xf ...`.
# It needs glibc, as new as this machine's, and nothing else.
tarball:
	$(Q)$(PACKAGES) install $(BUILD) profile docs
	$(Q)$(MAKE) --no-print-directory $(JOBS) GUIDED=$(or $(GUIDED),1) tarball-package
PORTABLE   := weft-$(FULL_VERSION)-$(shell uname -m)
$(B)/portable/weft: $(filter %.o,$(LINKED)) $(LINK_KIND)
	@echo "  LINK  $@"; mkdir -p $(@D)
	$(Q)$(CC) $(CFLAGS_ALL) $(LINK) $(LDFLAGS) -s -o $@ $(LINKED) -Wl,-Bstatic $(MBEDLIBS) $(ALL_LIBS) -lpthread -lm
tarball-package: $(B)/portable/weft $(SITE)
	$(Q)$(MAKE) --no-print-directory PREFIX=/usr/local STAGE=$(B)/$(PORTABLE) stage
	$(Q)cp $< $(B)/$(PORTABLE)/bin/weft
	$(Q)$(COMPONENTS) --all $(B)/$(PORTABLE)/share/doc/weft && cp -r build/site $(B)/$(PORTABLE)/share/doc/weft/html
	$(Q)systemd/dist/archive.sh $(B)/$(PORTABLE) build/$(PORTABLE).tar.gz && echo build/$(PORTABLE).tar.gz

ARCHES   ?= x86_64 aarch64
DIST_TLS ?= $(if $(VARIANT),$(TLS),$(TLS_CHOICES))
dist:
	$(Q)TLS=all $(PACKAGES) install $(BUILD) profile package dist
	$(Q)$(MAKE) --no-print-directory $(JOBS) dist-files
dist-files: $(SITE)
	+$(Q)MAKE="$(MAKE)" VERSION=$(VERSION) RELEASED=$(RELEASED) ARCHES="$(ARCHES)" DIST_TLS="$(DIST_TLS)" \
	    DEFAULT_TLS=$(DEFAULT_TLS) GUIDED=$(or $(GUIDED),1) SIGNING_KEY="$(SIGNING_KEY)" systemd/dist/dist.sh

components:
	$(Q)$(PACKAGES) install $(BUILD) dist
	$(Q)systemd/dist/released.sh write $(VERSION)

advisories:
	$(Q)/usr/bin/python3 -B systemd/dist/advisories.py $(if $(TRACKER),--tracker "$(TRACKER)") $(LISTS)

.PHONY: stage install uninstall docs pictures deb full-version deb-version deb-package tarball tarball-package
.PHONY: dist dist-files components advisories
