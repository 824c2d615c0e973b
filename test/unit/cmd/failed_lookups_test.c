/* An optional file may be absent, but one that cannot be looked up is an error. A symbolic link to
 * itself makes every look-up fail, also for root. */
#include "test/test.h"

#include <unistd.h>

#include "cmd/agent/certs/file_certs.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/cache.h"
#include "cmd/agent/state/state.h"
#include "mesh/os/file.h"
#include "pki/ca_parts.h"
#include "pki/cacerts.h"
#include "test/unit/fixtures/pki_world.h"

/* Each of these reads from a folder, and returns true if it reports no failure. */
typedef bool reader_fn(const char *dir, struct arena *a);

static bool read_settings(const char *dir, struct arena *a)
{
    struct agent_settings s;
    struct err err;

    (void)a;
    if (agent_settings_read(dir, dir, "s", NULL, &s, &err))
        return false;
    agent_settings_done(&s);
    return true;
}

static bool read_services(const char *dir, struct arena *a)
{
    struct agent_settings s;
    struct local_set local;
    struct findings f;
    struct err err;
    int rc;

    findings_init(&f, a);
    CHECK_INT(agent_settings_read(dir, dir, "s", NULL, &s, &err), 0);
    rc = services_read(dir, &s, &(struct addr){0}, a, &local, &f);
    agent_settings_done(&s);
    return rc == 0;
}

static bool read_certs(const char *dir, struct arena *a)
{
    struct file_certs certs;
    struct findings f;

    findings_init(&f, a);
    if (file_certs_read(dir, &certs, &f))
        return false;
    file_certs_done(&certs);
    return true;
}

static bool read_certs_below(const char *dir, struct arena *a)
{
    return read_certs(arena_printf(a, "%s/certs", dir).p, a);
}

static bool read_cache(const char *dir, struct arena *a)
{
    struct agent_state state = {.files = state_dir_new(dir)};
    struct resources r;
    uint64_t revision;
    struct str epoch;
    struct err err;

    resources_init(&r);
    CHECK_INT(cache_load(&state, &r, &epoch, &revision, a, &err), -1);
    resources_done(&r);
    state_dir_free(state.files);
    return err.code == ERR_MISSING;
}

static bool read_authority(const char *dir, struct arena *a)
{
    struct pki_world w;
    struct cacerts c;
    struct err err;

    pki_world_init(&w, "cluster.local");
    CHECK_INT(file_write(arena_printf(a, "%s/ca-cert.pem", dir).p, ca_roots_pem(w.ca), 0600, &err),
              0);
    pki_world_done(&w);
    if (cacerts_read(dir, &c, &err))
        return false;
    cacerts_done(&c);
    return true;
}

static bool protect_keys(const char *dir, struct arena *a)
{
    struct ca_protected done = {0};
    struct err err;

    return ca_protect_folder(arena_printf(a, "%s/ca", dir).p, STR_NONE, STR("secret"), &done,
                             &err) == 0;
}

TEST(a_link_that_leads_nowhere_is_not_taken_for_absent)
{
    char dir[] = "/tmp/weft-lookups.XXXXXX";
    const char *link;
    struct arena a;

    arena_init(&a);
    CHECK(mkdtemp(dir));
    link = arena_printf(&a, "%s/services.d", dir).p;
    CHECK(file_is_absent(arena_printf(&a, "%s/a/b", link).p));
    CHECK_INT(symlink("mount/services.d", link), 0);
    CHECK(!file_is_absent(arena_printf(&a, "%s/a/b", link).p));
    CHECK(!file_is_absent(arena_printf(&a, "%s/", link).p));
    CHECK(!read_services(dir, &a));
    CHECK_INT(unlink(link), 0);
    CHECK_INT(rmdir(dir), 0);
    arena_done(&a);
}

TEST(a_file_that_cannot_be_looked_up_is_not_taken_for_absent)
{
    static const struct {
        const char *name;
        reader_fn *read;
    } rows[] = {
        {"agent.ini", read_settings},      {"services.d", read_services},
        {"certs", read_certs_below},       {"roots.pem", read_certs},
        {"state.json", read_cache},        {"cert-chain.pem", read_authority},
        {"root-cert.pem", read_authority}, {"ca", protect_keys},
    };
    size_t wrong = 0;

    for (size_t i = 0; i < COUNT(rows); i++) {
        char dir[] = "/tmp/weft-lookups.XXXXXX";
        struct arena a;

        arena_init(&a);
        CHECK(mkdtemp(dir));
        if (!rows[i].read(dir, &a))
            fail_msg("%s may be absent", rows[i].name);
        CHECK_INT(symlink(rows[i].name, arena_printf(&a, "%s/%s", dir, rows[i].name).p), 0);
        if (rows[i].read(dir, &a)) {
            print_error("%s was taken for absent\n", rows[i].name);
            wrong++;
        }
        CHECK_INT(system(arena_printf(&a, "rm -r '%s'", dir).p), 0);
        arena_done(&a);
    }
    CHECK_INT(wrong, 0);
}
