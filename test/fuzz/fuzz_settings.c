/* A text as server.ini, agent.ini or a file of services.d, by its first section. A refusal has a
 * reason, and an accepted service gives a registration that is JSON. */
#include "test/fuzz/isolation.h"

#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/server/state/settings.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "test/fuzz/value_mutator.h"

static void check_services(const char *dir, const struct agent_settings *s, struct arena *a)
{
    const struct addr host = {.family = 4, .ip = {192, 0, 2, 5}};
    struct local_set set = {0};
    struct findings f;
    struct node *root;
    struct buf json;
    struct err err;

    findings_init(&f, a);
    if (services_read(dir, s, &host, a, &set, &f)) {
        CHECK(f.first);
        fuzz_trace(STR("services.d"), f.first->detail);
        return;
    }
    for (size_t i = 0; i < set.service_count; i++) {
        buf_init(&json, SIZE_MAX);
        sync_write_registration(&set.services[i], &json);
        CHECK_INT(json_read(buf_str(&json), a, &root, &err), 0);
        buf_done(&json);
    }
}

static int read_as_agent(struct str text, struct arena *a, struct err *err)
{
    const char *name = str_starts(text, STR("[agent")) ? "agent.ini" : "services.d/a.ini";
    char dir[] = "/tmp/weft-settings-XXXXXX";
    struct agent_settings s;
    int rc;

    CHECK(mkdtemp(dir));
    isolation_folder = dir;
    CHECK_INT(file_mkdirs(arena_printf(a, "%s/services.d", dir).p, 0700, err), 0);
    CHECK_INT(file_write(arena_printf(a, "%s/%s", dir, name).p, text, 0600, err), 0);
    rc = agent_settings_read(dir, dir, "s", NULL, &s, err);
    if (rc == 0) {
        check_services(dir, &s, a);
        agent_settings_done(&s);
    }
    CHECK_INT(file_remove_tree(dir, err), 0);
    isolation_folder = "";
    return rc;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct server_settings s;
    struct err err = {0};
    struct arena a;

    arena_init(&a);
    if (str_starts(text, STR("[server")) ? server_settings_parse(text, "server.ini", &a, &s, &err)
                                         : read_as_agent(text, &a, &err)) {
        CHECK(err.text[0]);
        fuzz_trace(STR("settings"), str_from(err.text));
    }
    arena_done(&a);
    return 0;
}
