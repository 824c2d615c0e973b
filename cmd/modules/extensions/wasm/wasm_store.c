#include "cmd/modules/extensions/wasm/wasm_store.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cmd/modules/extensions/wasm/wasm_host.h"
#include "cmd/modules/extensions/wasm/wasm_image.h"
#include "mesh/base/clock.h"
#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/os/spawn.h"
#include "mesh/os/unix_socket.h"
#include "proxy/wire/tls.h"

/* A module that a worker has requested. */
struct entry {
    struct post post; /* to the control thread: fetch it */
    struct wasm_store *store;
    struct str url, sha256, login;
    bool is_kept_on_disk; /* a copy from an earlier run may be used */
    char *path;
    int memory; /* a memfd with the module if it cannot be written to disk; else -1 */
    enum wasm_presence presence;
    struct err err;
    int64_t retry_ms;
    struct wasm_fetch *fetch; /* control thread */
};

struct wasm_store {
    struct wasm_fetch_options o;
    wasm_web_tls_fn *web_tls;
    char *dir;
    char instance[16];            /* random */
    pthread_mutex_t lock;         /* of all that follows */
    unsigned posted;              /* fetch requests that the control thread has not handled yet */
    bool is_closed;               /* the last of them frees the store */
    struct map entries;           /* URL, digest and version -> struct entry * */
    char children[UNIX_NAME_MAX]; /* the socket of the processes started here; empty: none */
    int leash;                    /* closing it makes them exit */
    pid_t starter;                /* their parent; 0: none */
};

struct wasm_store *wasm_store_new(const struct wasm_store_options *o)
{
    struct wasm_store *s = MEM_NEW(struct wasm_store);

    s->o = (struct wasm_fetch_options){.loop = o->loop, .mark = o->mark};
    s->web_tls = o->web_tls;
    s->dir = str_dup(str_from(o->dir));
    s->leash = -1;
    while (getrandom(s->instance, sizeof(s->instance), 0) != sizeof(s->instance)) {
    }
    pthread_mutex_init(&s->lock, NULL);
    map_init(&s->entries);
    return s;
}

static void release(struct wasm_store *s)
{
    struct map_entry *m;

    for (size_t i = 0; (m = map_each(&s->entries, &i));) {
        struct entry *e = m->value;

        if (e->fetch)
            wasm_fetch_cancel(e->fetch);
        str_free(e->url);
        str_free(e->sha256);
        str_free(e->login);
        if (e->memory >= 0)
            (void)close(e->memory);
        free(e->path);
        mem_free(e);
    }
    map_done(&s->entries);
    if (s->leash >= 0)
        (void)close(s->leash);
    pthread_mutex_destroy(&s->lock);
    tls_context_unref(s->o.tls);
    free(s->dir);
    mem_free(s);
}

void wasm_store_free(struct wasm_store *s)
{
    bool is_last;

    if (!s)
        return;
    pthread_mutex_lock(&s->lock);
    s->is_closed = true;
    is_last = s->posted == 0;
    pthread_mutex_unlock(&s->lock);
    if (is_last)
        release(s);
}

/* ---- on disk ---- */

static char *path_of(const struct wasm_store *s, const struct entry *e)
{
    uint8_t hash[HASH_BYTES];
    struct buf b;

    hash_sha256_list((const struct str[]){e->url, STR("\n"), e->sha256}, 3, hash);
    buf_init(&b, 4096);
    buf_printf(&b, "%s/", s->dir);
    hex_encode(&b, hash, sizeof(hash));
    buf_adds(&b, ".wasm");
    return buf_steal(&b);
}

/* Delete the least recently used modules while the cache is over its limit. */
static void trim(const struct wasm_store *s)
{
    static const char *const suffixes[] = {".wasm", NULL};
    struct err ignored;

    for (;;) {
        char **names = NULL, oldest[4096] = "";
        time_t oldest_s = 0;
        size_t count = 0, total = 0;

        if (file_list(s->dir, suffixes, &names, &count, &ignored))
            return;
        for (size_t i = 0; i < count; i++) {
            char path[4096];
            struct stat st;

            (void)snprintf(path, sizeof(path), "%s/%s", s->dir, names[i]);
            if (stat(path, &st))
                continue;
            total += (size_t)st.st_size;
            if (!oldest[0] || st.st_mtime < oldest_s) {
                oldest_s = st.st_mtime;
                memcpy(oldest, path, sizeof(path));
            }
        }
        file_list_free(names, count);
        if (total <= LIMIT_WASM_CACHE_BYTES || unlink(oldest))
            return;
    }
}

/* ---- fetching, on the control thread ---- */

static void set_presence(struct entry *e, enum wasm_presence presence, const struct err *err)
{
    pthread_mutex_lock(&e->store->lock);
    e->presence = presence;
    e->retry_ms = clock_running_ms() + WASM_RETRY_MS;
    if (err)
        e->err = *err;
    pthread_mutex_unlock(&e->store->lock);
}

/* -1: there is no room. */
static int keep_in_memory(struct str module)
{
    int file = memfd_create("weft-module", MFD_CLOEXEC);

    while (file >= 0 && module.n > 0) {
        ssize_t n = write(file, module.p, module.n);

        if (n <= 0) {
            (void)close(file);
            return -1;
        }
        module = str_sub(module, (size_t)n, module.n);
    }
    return file;
}

static void on_fetched(void *arg, struct str module, const struct err *failed)
{
    struct entry *e = arg;
    struct err err;
    int memory = -1;

    e->fetch = NULL;
    if (failed) {
        set_presence(e, WASM_ABSENT, failed);
        return;
    }
    if (file_mkdirs(e->store->dir, 0700, &err) || file_write(e->path, module, 0600, &err)) {
        memory = keep_in_memory(module);
        if (memory < 0) {
            set_presence(e, WASM_ABSENT, &err);
            return;
        }
        log_info("an extension is kept in memory, and fetched again at the next start: %s",
                 err.text);
    }
    pthread_mutex_lock(&e->store->lock);
    if (e->memory >= 0)
        (void)close(e->memory);
    e->memory = memory;
    pthread_mutex_unlock(&e->store->lock);
    log_info("fetched an extension url=%.*s bytes=%zu", STR_ARG(e->url), module.n);
    trim(e->store);
    set_presence(e, WASM_PRESENT, NULL);
}

static void start_fetch(struct post *p)
{
    struct entry *e = CONTAINER(p, struct entry, post);
    struct wasm_store *s = e->store;
    bool is_closed, is_last;
    struct err err;

    pthread_mutex_lock(&s->lock);
    is_last = --s->posted == 0;
    is_closed = s->is_closed;
    pthread_mutex_unlock(&s->lock);
    if (is_closed && is_last)
        release(s);
    if (is_closed)
        return;
    if (e->is_kept_on_disk && file_exists(e->path)) {
        (void)utimensat(AT_FDCWD, e->path, NULL, 0); /* only the order of deletion depends on it */
        set_presence(e, WASM_PRESENT, NULL);
        return;
    }
    if (!s->o.tls && s->web_tls)
        s->o.tls = s->web_tls(STR_NONE, &err);
    if (!s->o.tls && s->web_tls) {
        set_presence(e, WASM_ABSENT, &err);
        return;
    }
    e->fetch = wasm_fetch_start(&e->store->o, e->url, e->sha256, e->login, on_fetched, e);
}

/* ---- for workers ---- */

static int open_module(const char *path, struct err *err)
{
    int file = file_open_within(path, O_RDONLY, 0, err);
    struct stat s;

    if (file < 0)
        return err_wrap(err, "cannot open the module");
    if (fstat(file, &s) == 0 && S_ISREG(s.st_mode) && s.st_size > 0 && s.st_size <= WASM_MODULE_MAX)
        return file;
    (void)close(file);
    return err_set(err, ERR_INVALID, "%s is no module: it must be a file of 1 byte to %u MB", path,
                   WASM_MODULE_MAX >> 20);
}

static bool has_digest(int file, struct str expected, struct err *err)
{
    uint8_t hash[HASH_BYTES];
    struct buf b, text;
    char some[16384];
    ssize_t n;
    bool matches;

    buf_init(&b, WASM_MODULE_MAX);
    for (off_t at = 0; (n = pread(file, some, sizeof(some), at)) > 0; at += n)
        buf_add(&b, (struct str){some, (size_t)n});
    hash_sha256(buf_str(&b), hash);
    buf_done(&b);
    buf_init(&text, 2 * HASH_BYTES + 1);
    hex_encode(&text, hash, sizeof(hash));
    matches = str_eq(buf_str(&text), expected);
    if (!matches)
        err_set(err, ERR_DENIED, "the module has the SHA-256 %.*s, not %.*s",
                STR_ARG(buf_str(&text)), STR_ARG(expected));
    buf_done(&text);
    return matches;
}

static enum wasm_presence open_file(const struct wasm_source *from, int *file, struct err *err)
{
    char *path = str_dup(str_sub(from->url, 7, from->url.n));
    int opened = open_module(path, err);

    free(path);
    if (opened < 0)
        return WASM_ABSENT;
    if (from->sha256.n > 0 && !has_digest(opened, from->sha256, err)) {
        (void)close(opened);
        return WASM_ABSENT;
    }
    *file = opened;
    return WASM_PRESENT;
}

static struct entry *find(struct wasm_store *s, const struct wasm_source *from)
{
    struct entry *e;
    struct buf key;

    buf_init(&key, 65536);
    buf_printf(&key, "%.*s\n%.*s\n%.*s\n%.*s", STR_ARG(from->url), STR_ARG(from->sha256),
               STR_ARG(from->version), STR_ARG(from->login));
    e = map_get(&s->entries, buf_str(&key));
    if (!e) {
        e = MEM_NEW(struct entry);
        e->store = s;
        e->url = str_copy(from->url);
        e->sha256 = str_copy(from->sha256);
        e->login = str_copy(from->login);
        e->is_kept_on_disk = from->version.n == 0;
        e->path = path_of(s, e);
        e->memory = -1;
        e->presence = WASM_ABSENT;
        e->post.fn = start_fetch;
        map_put(&s->entries, buf_str(&key), e);
    }
    buf_done(&key);
    return e;
}

/* With the lock held. */
static void request_fetch(struct entry *e)
{
    e->presence = WASM_AWAITED;
    e->store->posted++;
    loop_post(e->store->o.loop, &e->post);
}

enum wasm_presence wasm_store_open(struct wasm_store *s, const struct wasm_source *from, int *file,
                                   struct err *err)
{
    enum wasm_presence presence;
    struct entry *e;

    if (str_starts_nocase(from->url, STR("file://")))
        return open_file(from, file, err);
    pthread_mutex_lock(&s->lock);
    e = find(s, from);
    if (e->presence == WASM_ABSENT && clock_running_ms() >= e->retry_ms)
        request_fetch(e);
    presence = e->presence;
    if (presence == WASM_PRESENT)
        *file = e->memory >= 0 ? fcntl(e->memory, F_DUPFD_CLOEXEC, 0) : open_module(e->path, err);
    if (presence == WASM_PRESENT && *file < 0) {
        presence = WASM_AWAITED; /* the file was deleted */
        request_fetch(e);
    }
    if (presence == WASM_ABSENT)
        *err = e->err;
    pthread_mutex_unlock(&s->lock);
    return presence;
}

/* ---- processes ---- */

/* Start `weft wasm-host` with a listening socket whose name the kernel chooses. */
static int start_children(struct wasm_store *s, struct err *err)
{
    static const char *const argv[] = {"weft", WASM_HOST_COMMAND, NULL};
    struct spawn child = spawn_command(argv);
    int listener = unix_listen_autobind(SOCK_STREAM, 64, err), pair[2] = {-1, -1}, rc = -1;

    if (s->starter > 0) /* the previous one no longer listens, so it has probably exited */
        (void)waitpid(s->starter, NULL, WNOHANG);
    s->starter = 0;
    if (listener < 0 || unix_name(listener, s->children, err) || unix_pair(SOCK_STREAM, pair, err))
        goto out;
    child.path = SPAWN_SELF;
    child.in = listener;
    child.out = pair[1];
    child.keeps_signals = true;
    rc = spawn_start(&child, &s->starter, err);
    if (rc)
        goto out;
    if (s->leash >= 0)
        (void)close(s->leash);
    s->leash = pair[0];
    pair[0] = -1;
out:
    for (size_t i = 0; i < COUNT(pair); i++) {
        if (pair[i] >= 0)
            (void)close(pair[i]);
    }
    if (listener >= 0)
        (void)close(listener);
    if (rc == 0)
        return 0;
    s->children[0] = '\0';
    return err_wrap(err, "cannot start the process for extensions");
}

int wasm_store_connect(struct wasm_store *s, struct str name, int file, struct err *err)
{
    uint8_t key[HASH_BYTES];
    int connection;

    hash_sha256_2((struct str){s->instance, sizeof(s->instance)}, name, key);
    connection = wasm_host_connect(STR(WASM_SOCKET), key, file, err);
    if (connection >= 0)
        return connection;
    pthread_mutex_lock(&s->lock);
    for (int tries = 0; connection < 0 && tries < 2; tries++) {
        if (s->children[0])
            connection = wasm_host_connect(str_from(s->children), key, file, err);
        if (connection < 0 && (tries > 0 || start_children(s, err)))
            break;
    }
    pthread_mutex_unlock(&s->lock);
    return connection;
}
