"""The check of includes reports what layers.txt forbids, and the maps of the tree are current."""

import re

import pytest

import layers

TABLE = layers.parse((layers.HERE / "layers.txt").read_text())


def errors(root, file, line):
    (root / file).parent.mkdir(parents=True)
    (root / file).write_text(f"/* A file. */\n{line}\n")
    return layers.check(TABLE, root)


@pytest.mark.parametrize(
    "file,header",
    [
        ("store/records/row.c", '"pki/ca.h"'),
        ("store/records/row.c", '"proxy/proxy.h"'),
        ("store/records/row.c", '"store/sqlite/sqlite_parts.h"'),
        ("proxy/wire/io.c", '"store/store.h"'),
        ("proxy/http/route.c", '"store/store.h"'),
        ("proxy/wire/io.c", '"mesh/compile/compile.h"'),
        ("proxy/wire/io.c", '"proxy/proxy.h"'),
        ("proxy/upstream/pool/sharing.c", '"proxy/http/exchange.h"'),
        ("proxy/worker/worker.c", '"proxy/upstream/pool/sharing.h"'),
        ("pki/key.c", '"mesh/compile/compile.h"'),
        ("mesh/base/str.c", '"pki/ca.h"'),
        ("mesh/base/str.c", "<pki/ca.h>"),
        ("mesh/base/str.c", '"mesh/base/../../pki/ca.h"'),
        ("mesh/base/str.c", '"../../pki/ca.h"'),
        ("mesh/base/str.c", '"test/test.h"'),
        ("mesh/expr/attribute.def", '"pki/ca.h"'),
        ("mesh/unlisted/new.c", '"mesh/base/str.h"'),
        ("cmd/agent/link/link.c", '"cmd/server/state/state.h"'),
        ("cmd/agent/link/link.c", '"cmd/agent/agent.h"'),
        ("cmd/agent/capture/nft.c", '"cmd/agent/agent.h"'),
        ("cmd/server/api/api.c", '"cmd/agent/agent.h"'),
        ("cmd/ctl/access/ca.c", '"cmd/server/offline/passphrase.h"'),
        ("cmd/host/join.c", '"cmd/ctl/files.h"'),
        ("cmd/server/server.c", '"cmd/modules/acme/server/acme.h"'),
        ("mesh/kinds/kinds.c", '"cmd/modules/gateway_api/kinds/gateway_api.h"'),
        ("cmd/modules/gossip/server/zones.c", '"cmd/modules/acme/server/acme.h"'),
        ("cmd/modules/gossip/server/zones.c", '"cmd/modules/gossip/cli/gossip.h"'),
        ("cmd/modules/gossip/server/zones.c", '"cmd/cli/cli.h"'),
        ("cmd/modules/unlisted/server/new.c", '"mesh/base/str.h"'),
        ("store/records/row.c", "<sqlite3.h>"),
        ("proxy/http/route.c", "<mbedtls/ssl.h>"),
    ],
)
def test_a_forbidden_include_is_reported_with_its_line(tmp_path, file, header):
    (error,) = errors(tmp_path, file, f" # include {header}")
    assert error.startswith(f"{file}:2: {header[1:-1]}: ")


@pytest.mark.parametrize("header", ['"store/store.h"', '"store/sqlite/migrate.h"', "<sqlite3.h>", "<stdio.h>"])
def test_an_allowed_include_passes(tmp_path, header):
    assert errors(tmp_path, "store/sqlite/sqlite.c", f"#include {header}") == []


@pytest.mark.parametrize(
    "definition,declaration",
    [
        ("int acme_order(int n)\n{\n}", "int acme_order(int n);"),
        ("void acme_order(struct api_call *c)\n{\n}", "api_handler api_list, acme_order;"),
        ("const struct command acme_order[] = {0};", "extern const struct command acme_order[];"),
    ],
)
def test_the_core_may_not_declare_a_symbol_of_a_module(tmp_path, definition, declaration):
    assert errors(tmp_path, "cmd/modules/acme/server/acme.c", definition) == []
    assert errors(tmp_path, "cmd/server/parts.h", declaration) == [
        "cmd/server/parts.h: declares acme_order of the module acme"
    ]


@pytest.mark.parametrize("table", ["a: b\nb: a\n", "a:\nb: a\na: b\n", "@g: a\na: @g\n"])
def test_a_table_with_a_cycle_is_refused(table):
    with pytest.raises(ValueError):
        layers.parse(table)


@pytest.mark.parametrize(
    "file,line,is_allowed",
    [
        ("cmd/server/auth/role.c", "rc = account_find_uid(uid, &user, err);", False),
        ("cmd/agent/link/link.c", "if (pthread_create(&t, NULL, run, x))", False),
        ("proxy/upstream/pool.c", "(void)getaddrinfo(name, NULL, &hints, &all);", False),
        ("cmd/ctl/access/ca.c", 'system("true");', False),
        ("cmd/server/auth/local_user.c", "rc = account_find_uid(uid, &user, err);", True),
        ("cmd/agent/link/link.c", 'log_info("sleep(1)"); /* sleep(1) */ x->sleep(1); deep_sleep(1);', True),
    ],
)
def test_calls_that_can_wait_are_confined(tmp_path, file, line, is_allowed):
    assert [e.split(" ")[0] for e in errors(tmp_path, file, line)] == ([] if is_allowed else [f"{file}:2:"])


def test_every_folder_with_sources_has_a_sentence():
    sources = [path for top in layers.TOP_FOLDERS for path in (layers.ROOT / top).rglob("*.[ch]")]
    folders = {str(path.parent.relative_to(layers.ROOT)) for path in sources}
    assert set(TABLE.purposes) == {re.sub(r"(cmd/modules/\w+)/.*", r"\1", folder) for folder in folders}


@pytest.mark.parametrize("page", layers.MAPS)
def test_the_map_is_what_the_table_says(page):
    assert (layers.ROOT / page).read_text() == layers.with_current_map(TABLE, page), "make reference"
