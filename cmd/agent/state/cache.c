/* The last good state on disk: what the server sent and what was subscribed to. Written after a
 * commit was applied.
 *
 * The packed services of a large mesh have a file of their own, services-SUM.json, so that a change of rules does not write them again.
 * state.json names it under the key "services", and is written after it: a crash leaves the old pair or the new one. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/state/cache.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/subscriptions.h"
#include "cmd/agent/state/transition.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/service_table.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/object.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"

#define STATE_BYTES     (LIMIT_APPLY_BYTES * 4u)
#define NOT_SAVED \
    "the state was not saved, so after a reboot, or a stop and a start, this host needs a server; trying again"
#define SERVICES_FEW    200u /* stay in state.json */
#define SERVICES_KEY    STR("services")
#define SERVICES_PREFIX "services-"
#define SERVICES_NAME_BYTES (sizeof(SERVICES_PREFIX ".json") + RESOURCE_SUM_HEX)

static const struct state_file subscriptions_file = {
    .name = "subscriptions.json",
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "stored subscriptions are not usable, starting without",
    .if_unsaved = NOT_SAVED,
    .is_array = true,
    .is_critical = true,
};

/* If these are lost, they come back with use. */
static void load_subscriptions(struct agent_state *a)
{
    struct state_json saved;
    const struct node *list = state_file_load(a->files, &subscriptions_file, &saved);

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        subscriptions_restore(a, n->text);
    state_json_done(&saved);
}

/* Adds to `out`. */
static int load_resources(const struct agent_state *a, const char *name, struct resources *out,
                          struct str *epoch, uint64_t *revision, struct arena *arena,
                          struct err *err)
{
    char path[PATH_MAX];
    struct buf text;
    int rc = -1;

    state_file_path(a->files, name, path);
    buf_init(&text, STATE_BYTES);
    if (unsaved_read(state_dir_unsaved(a->files), path, &text, err) == 0)
        rc = resources_read(arena_str(arena, buf_str(&text)), out, epoch, revision, arena, err);
    buf_done(&text);
    return rc ? err_wrap(err, "%s", path) : 0;
}

static int load_services(const struct agent_state *a, struct resources *out, struct arena *arena,
                         struct err *err)
{
    const struct resource *named = map_get(&out->by_key, SERVICES_KEY);
    struct str sum, epoch;
    const char *name;
    char path[PATH_MAX];
    uint64_t revision;

    if (!named)
        return 0;
    sum = arena_str(arena, str_sub((struct str){named->json, named->n}, 1, RESOURCE_SUM_HEX - 1));
    resources_del(out, SERVICES_KEY);
    if (strspn(str_cstr(sum), "0123456789abcdef") != RESOURCE_SUM_HEX - 1)
        return err_set(err, ERR_INVALID, "%s/state.json does not name a file of services", a->settings.state_dir);
    name = arena_printf(arena, SERVICES_PREFIX "%s.json", str_cstr(sum)).p;
    if (load_resources(a, name, out, &epoch, &revision, arena, err) == 0)
        return 0;
    state_file_path(a->files, name, path);
    if (err->code == ERR_INVALID)
        (void)unlink(path); /* or it would never be written again */
    if (err->code == ERR_MISSING) /* which callers take for no state at all */
        err->code = ERR_INVALID;
    return -1;
}

int cache_load(struct agent_state *a, struct resources *out, struct str *epoch, uint64_t *revision,
               struct arena *arena, struct err *err)
{
    char path[PATH_MAX];

    state_file_path(a->files, "state.json", path);
    if (unsaved_is_absent(state_dir_unsaved(a->files), path))
        return err_set(err, ERR_MISSING, "no stored state");
    load_subscriptions(a);
    if (load_resources(a, "state.json", out, epoch, revision, arena, err) || load_services(a, out, arena, err))
        return -1;
    resources_pack(out, str_from(a->member.domain));
    return 0;
}

static int write_state(const struct agent_state *a, const char *name, const struct buf *text)
{
    const struct state_file file = {.name = name,
                                    .group = "state.json",
                                    .max_bytes = STATE_BYTES,
                                    .if_unsaved = NOT_SAVED,
                                    .is_critical = true};
    struct err reported;

    return state_file_save(a->files, &file, text, &reported);
}

static bool has_many_services(const struct resources *r)
{
    return service_table_count(r->known) > SERVICES_FEW;
}

bool cache_can_wait(const struct resources *held, const struct resources *next)
{
    bool can = has_many_services(held) && held->by_key.count == next->by_key.count;
    const struct map_entry *e;

    for (size_t i = 0; can && (e = map_each(&next->by_key, &i));)
        can = resource_same(map_get(&held->by_key, e->key), e->value);
    return can;
}

/* Unless they are there already. `state` has their file's name in their place afterwards. */
static int save_services(const struct agent_state *a, struct resources *state,
                         char name[SERVICES_NAME_BYTES], struct buf *text)
{
    struct resources services = {.known = state->known};
    struct resource_sum sum = {0};
    struct json_writer w;
    char hex[RESOURCE_SUM_HEX], path[PATH_MAX];
    int rc = 0;

    state->known = NULL;
    resource_sum_add_all(&sum, &services);
    resource_sum_print(&sum, hex);
    (void)snprintf(name, SERVICES_NAME_BYTES, SERVICES_PREFIX "%s.json", hex);
    state_file_path(a->files, name, path);
    if (!file_exists(path)) {
        resources_write(&services, str_from(a->epoch), a->revision, text);
        rc = write_state(a, name, text);
    }
    buf_clear(text);
    w = json_writer(text);
    json_cstr(&w, NULL, hex);
    resources_put(state, SERVICES_KEY, buf_str(text));
    buf_clear(text);
    resources_done(&services);
    return rc;
}

static void remove_services_but(const struct agent_state *a, const char *kept)
{
    char **names, path[PATH_MAX];
    struct err ignored; /* the next time, then */
    size_t count;

    if (file_list(a->settings.state_dir, (const char *const[]){".json", NULL}, &names, &count, &ignored))
        return;
    for (size_t i = 0; i < count; i++) {
        state_file_path(a->files, names[i], path);
        if (str_starts(str_from(names[i]), STR(SERVICES_PREFIX)) && strcmp(names[i], kept) != 0)
            (void)unlink(path); /* likewise */
    }
    file_list_free(names, count);
}

static int save_resources(const struct agent_state *a, struct buf *text)
{
    char services[SERVICES_NAME_BYTES] = "";
    struct resources state;
    int rc = 0;

    resources_init(&state);
    resources_copy(&state, &a->held);
    if (has_many_services(&state))
        rc = save_services(a, &state, services, text);
    if (rc == 0) {
        resources_write(&state, str_from(a->epoch), a->revision, text);
        rc = write_state(a, "state.json", text);
    }
    if (rc == 0)
        remove_services_but(a, services);
    resources_done(&state);
    return rc;
}

static int save_subscriptions(const struct agent_state *a, struct buf *text)
{
    struct json_writer w = json_writer(text);
    const struct map_entry *e;

    json_array(&w, NULL);
    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    return state_file_update(a->files, &subscriptions_file, text, NULL);
}

/* Keep the whole configuration in memory, for the agents before and after this one. */
static void keep(const struct agent_state *a, struct buf *text)
{
    buf_clear(text);
    resources_write(&a->held, str_from(a->epoch), a->revision, text);
    state_file_keep(a->files, "state.json", text);
    coverage_keep(a->coverage);
}

bool cache_is_in_memory(const struct agent_state *a)
{
    char path[PATH_MAX];

    return unsaved_has(state_dir_unsaved(a->files), state_file_path(a->files, "state.json", path));
}

void cache_distrust_outdated(const struct agent_state *a)
{
    if (!state_dir_is_outdated(a->files))
        return;
    log_error("the disk lacks the latest rules, so no service is served until a server answers");
    coverage_keep(a->coverage); /* it knows no service yet */
}

uint64_t cache_digest_documents(const struct agent_state *a)
{
    uint64_t digest = 0;

    for (size_t i = 0; i < a->catalog.object_count; i++)
        digest += a->catalog.objects[i]->digest;
    return digest;
}

int cache_save(const struct agent_state *a)
{
    struct buf text;
    int rc;

    buf_init(&text, STATE_BYTES);
    transition_save(a->transition);
    rc = save_subscriptions(a, &text);
    buf_clear(&text);
    if (rc == 0)
        rc = coverage_store_common(a->coverage);
    if (rc == 0)
        rc = save_resources(a, &text);
    if (rc == 0)
        rc = coverage_store(a->coverage);
    if (rc == 0)
        state_dir_flush(a->files);
    else
        keep(a, &text);
    buf_done(&text);
    return rc;
}
