#include "cmd/agent/config/account_cache.h"

#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/account.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"

#define FILE_BYTES       (1u << 20)
#define POLLS_PER_LOOKUP 12u              /* of a name that has an id */
#define ID_MAX           (UINT32_MAX - 1) /* chown(2) reserves the last one */

enum account_kind { ACCOUNT_USER, ACCOUNT_GROUP, ACCOUNT_KINDS };

/* It lasts as long as the process, because a late thread may still write to it. */
struct entry {
    enum account_kind kind;
    char *name;
    unsigned poll_count;

    /* Under `lock`. */
    bool has_id;
    uint32_t id;
    bool is_local;
    bool is_asking;
    struct err failure; /* of the last look-up that has ended */
};

static const char *const kind_names[ACCOUNT_KINDS] = {"user", "group"};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct {
    struct map entries[ACCOUNT_KINDS]; /* name -> struct entry * */
    char path[PATH_MAX];               /* empty: nothing was loaded */
    bool is_serving, saves;

    /* Under `lock`. */
    bool is_unsaved;
    size_t asking_count;
} cache;

static struct entry *entry_of(enum account_kind kind, struct str name)
{
    struct entry *e = map_get(&cache.entries[kind], name);

    if (!e) {
        e = MEM_NEW(struct entry);
        e->kind = kind;
        e->name = str_dup(name);
        map_put(&cache.entries[kind], name, e);
    }
    return e;
}

static int ask(const struct entry *e, bool is_local, uint32_t *id, struct err *err)
{
    struct account user;

    if (e->kind == ACCOUNT_GROUP)
        return (is_local ? account_local_group : account_find_group)(e->name, id, err);
    if ((is_local ? account_local_user : account_find_user)(e->name, &user, err))
        return -1;
    *id = user.uid;
    return 0;
}

/* ---- the file ---- */

static void load_kind(enum account_kind kind, const struct node *names)
{
    for (const struct node *n = names ? names->first : NULL; n; n = n->next) {
        uint64_t id;

        if (str_uint(n->text, 0, ID_MAX, &id)) {
            struct entry *e = entry_of(kind, n->key);

            e->has_id = true;
            e->id = (uint32_t)id;
        }
    }
}

void account_cache_open(const char *state_dir)
{
    struct node *root;
    struct arena a;
    struct buf text;
    struct err err;

    if (*cache.path)
        return;
    (void)snprintf(cache.path, sizeof(cache.path), "%s/accounts.json", state_dir); /* or it fails */
    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    if (file_read(cache.path, &text, &err) == 0 &&
        json_read(buf_str(&text), &a, &root, &err) == 0) {
        for (enum account_kind kind = 0; kind < ACCOUNT_KINDS; kind++)
            load_kind(kind, node_get(root, str_from(kind_names[kind])));
    } else if (err.code != ERR_MISSING && err.code != ERR_DENIED) {
        log_warn("%s is not used, so users must be looked up again: %s", cache.path, err.text);
    }
    buf_done(&text);
    arena_done(&a);
}

static void write_entries(struct buf *out)
{
    struct json_writer w = json_writer(out);
    const struct map_entry *m;

    json_object(&w, NULL);
    for (enum account_kind kind = 0; kind < ACCOUNT_KINDS; kind++) {
        json_object(&w, kind_names[kind]);
        for (size_t i = 0; (m = map_each(&cache.entries[kind], &i));) {
            const struct entry *e = m->value;

            if (!e->has_id || e->is_local)
                continue;
            json_key(&w, m->key);
            json_uint(&w, NULL, e->id);
        }
        json_end(&w);
    }
    json_end(&w);
}

static void save_changes(void)
{
    struct buf text;
    struct err err;

    buf_init(&text, FILE_BYTES);
    pthread_mutex_lock(&lock);
    if (cache.is_unsaved && cache.saves) {
        write_entries(&text);
        cache.is_unsaved = false;
    }
    pthread_mutex_unlock(&lock);
    if (text.n > 0 && file_write(cache.path, buf_str(&text), 0600, &err))
        log_warn("the next start needs the user directory: %s", err.text);
    buf_done(&text);
}

/* ---- looking up ---- */

/* Under `lock`. */
static void set_id(struct entry *e, bool has_id, uint32_t id, bool is_local)
{
    const bool was_saved = e->has_id && !e->is_local, is_saved = has_id && !is_local;

    cache.is_unsaved |= was_saved != is_saved || (is_saved && id != e->id);
    e->has_id = has_id;
    e->id = id;
    e->is_local = is_local;
}

/* Does another user have the id now? */
static bool is_reused(struct entry *e)
{
    struct account other;
    struct err err;
    bool has_id;
    uint32_t id;

    pthread_mutex_lock(&lock);
    has_id = e->has_id;
    id = e->id;
    pthread_mutex_unlock(&lock);
    return has_id && e->kind == ACCOUNT_USER && account_find_uid(id, &other, &err) == 0 &&
           strcmp(other.name, e->name) != 0;
}

static void look_up(void *data)
{
    struct entry *e = data;
    struct err failure = {0}, absent;
    uint32_t id = 0, local_id = 0;
    const bool is_local = ask(e, true, &local_id, &absent) == 0;
    const bool is_found = ask(e, false, &id, &failure) == 0;
    const bool is_taken = !is_found && is_reused(e);

    if (failure.code == ERR_MISSING &&
        account_hides_failures(e->kind == ACCOUNT_USER ? "passwd" : "group"))
        (void)err_set(&failure, ERR_IO, "this host has no %s \"%s\", or its user directory is down",
                      kind_names[e->kind], e->name);
    pthread_mutex_lock(&lock);
    if (is_found)
        set_id(e, true, id, is_local && id == local_id);
    else if (is_local)
        set_id(e, true, local_id, true);
    else if (e->is_local || is_taken || failure.code == ERR_MISSING)
        set_id(e, false, 0, false);
    e->failure = failure;
    pthread_mutex_unlock(&lock);
}

static void end_asking(void *data)
{
    struct entry *e = data;

    pthread_mutex_lock(&lock);
    e->is_asking = false;
    cache.asking_count--;
    pthread_mutex_unlock(&lock);
}

/* Start a look-up, unless one is running. Returns true if it has ended. */
static bool refresh(struct entry *e, bool may_wait)
{
    const struct offload_job job = {str_from(e->name), e, look_up, end_asking};
    int64_t wait_ms;
    bool was_asking, has_ended;
    struct err err; /* the caller reports that there is no answer */

    pthread_mutex_lock(&lock);
    if (!may_wait && e->has_id && e->poll_count++ % POLLS_PER_LOOKUP > 0) {
        pthread_mutex_unlock(&lock);
        return false;
    }
    wait_ms = e->has_id          ? ACCOUNT_WAIT_MS
              : cache.is_serving ? ACCOUNT_RELOAD_WAIT_MS
                                 : ACCOUNT_FIRST_WAIT_MS;
    may_wait = may_wait && cache.asking_count == 0;
    was_asking = e->is_asking;
    e->is_asking = true;
    cache.asking_count += !was_asking;
    pthread_mutex_unlock(&lock);
    if (was_asking)
        return false;
    if (!may_wait) {
        (void)!offload_detached(&job, &err);
        return false;
    }
    has_ended = offload_call(&job, wait_ms, &err) == 0;
    if (has_ended)
        end_asking(e);
    return has_ended;
}

void account_cache_serve(bool saves)
{
    cache.is_serving = true;
    cache.saves = saves;
    save_changes();
}

static int find(enum account_kind kind, struct str name, bool may_wait, uint32_t *id,
                struct err *err)
{
    struct err absent;
    struct entry *e;
    uint64_t number;
    uint32_t local_id;
    bool is_late, is_local;
    int rc = 0;

    if (str_uint(name, 0, ID_MAX, &number)) {
        *id = (uint32_t)number;
        return 0;
    }
    e = entry_of(kind, name);
    is_late = !refresh(e, may_wait);
    is_local = is_late && ask(e, true, &local_id, &absent) == 0;
    pthread_mutex_lock(&lock);
    if (e->has_id && !(is_late && e->is_local)) {
        *id = e->id;
    } else if (is_local) {
        *id = local_id;
    } else if (e->has_id) { /* it has just been removed from the local file */
        *err = absent;
        rc = -1;
    } else if (e->failure.code == ERR_NONE) {
        rc = err_set(err, ERR_IO,
                     "cannot look up the %s \"%s\": the user directory has not answered yet",
                     kind_names[kind], e->name);
    } else {
        *err = e->failure;
        rc = -1;
    }
    pthread_mutex_unlock(&lock);
    save_changes(); /* last, because a running look-up may have just set the id that is returned */
    return rc;
}

int account_cache_user(struct str name, uint32_t *uid, struct err *err)
{
    return find(ACCOUNT_USER, name, true, uid, err);
}

int account_cache_group(struct str name, uint32_t *gid, struct err *err)
{
    return find(ACCOUNT_GROUP, name, true, gid, err);
}

int account_cache_poll_user(struct str name, uint32_t *uid, struct err *err)
{
    return find(ACCOUNT_USER, name, false, uid, err);
}
