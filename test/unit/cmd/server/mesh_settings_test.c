#include "cmd/server/state/mesh_settings.h"

#include "store/records/row.h"
#include "test/unit/fixtures/store_world.h"

/* On etcd, a server does not start if its settings contradict the row. */
TEST(a_row_of_an_earlier_release_has_the_resilient_defaults_off)
{
    struct world w = world_open();
    struct server_settings s = {.state_dir = w.dir,
                                .trust_domain = "cluster.local",
                                .domain = "cluster.local",
                                .root_namespace = "istio-system"};
    struct str proposal;
    struct store_txn t;
    struct store_kv kv;
    struct str older;
    size_t at;

    CHECK_INT(mesh_settings_open(w.store, &s, &w.arena, &proposal, &w.err), 0);
    CHECK_INT(store_get(w.store, STR(MESH_SETTINGS_ROW), &w.arena, &kv, &w.err), 0);
    CHECK(str_find(kv.value, STR("resilient_defaults"), &at));
    older = arena_printf(&w.arena, "%.*sx%.*s", (int)at, kv.value.p,
                         STR_ARG(str_sub(kv.value, at, kv.value.n)));
    store_txn_init(&t);
    store_txn_put(&t, STR(MESH_SETTINGS_ROW), older);
    CHECK_INT(row_commit(w.store, &t, "changed", &w.err), 0);
    store_txn_done(&t);

    CHECK_INT(mesh_settings_compare(w.store, &s, &w.arena, &w.err), 0);
    compatibility_force_key(&s.compatibility, COMPATIBILITY_RESILIENT_DEFAULTS, true);
    CHECK_INT(mesh_settings_compare(w.store, &s, &w.arena, &w.err), -1);
    CHECK(strstr(w.err.text, "resilient_defaults = true, but the mesh has false"));
    world_close(&w);
}
