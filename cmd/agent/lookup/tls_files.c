#include "cmd/agent/lookup/tls_files.h"

#include "mesh/format/encoding.h"
#include "mesh/os/offload.h"
#include "proxy/rpc/web_client.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/crl.h"
#include "pki/key.h"
#include "proxy/proxy.h"

#define UNUSED_MAX 2u /* then it is dropped */

#define READ_MS    5000
#define FIRST_READ_MS 500 /* that a new snapshot waits for its files */
#define READS_MAX  8u /* at a time */

enum { N_LOOK = 1, N_READ = 2 };

/* How a file looked when it was read; all zero: it was not there. */
struct look {
    dev_t dev;
    ino_t ino;
    off_t size;
    struct timespec changed;
};

struct entry {
    struct tls_files *files;
    struct str key; /* owned */
    struct offload *reader; /* NULL: none runs */
    bool is_due;
    bool is_answered; /* the file system has given the files, or a reason that a retry does not change */
    bool is_read; /* `looks` are those of a complete read */
    char *paths[TLS_TEXTS]; /* NULL: none */
    struct look looks[TLS_TEXTS];
    struct str texts[TLS_TEXTS]; /* owned; of Credentials, and the files as they are in `creds` */
    struct str *further; /* owned, as in struct tls_material */
    size_t further_count;
    unsigned unused; /* by so many snapshots in force, the last ones */
    struct creds *creds; /* in force; NULL: none */
    char *failure;       /* of the last read, or NULL */
};

struct tls_files {
    struct task task;
    struct timer timer;
    struct proxy *proxy;
    struct map entries; /* key of the credentials -> struct entry * */
    size_t reader_count;
    bool is_serving;
    bool is_slow; /* a first read for this snapshot was late, so the others are not awaited */
};

/* What a thread reads. */
struct file_texts {
    char *paths[TLS_TEXTS];
    struct look looks[TLS_TEXTS];
    bool has_changed;
    struct buf texts[TLS_TEXTS];
    bool is_unread[TLS_TEXTS];
    struct err err; /* ERR_NONE: all were read */
};

static struct look look_at(const char *path)
{
    struct look l = {0};
    struct stat st;

    if (path && stat(path, &st) == 0)
        l = (struct look){st.st_dev, st.st_ino, st.st_size, st.st_mtim};
    return l;
}

static bool same_look(const struct look *a, const struct look *b)
{
    return a->dev == b->dev && a->ino == b->ino && a->size == b->size &&
           a->changed.tv_sec == b->changed.tv_sec && a->changed.tv_nsec == b->changed.tv_nsec;
}

static size_t most_bytes(enum tls_text_kind kind)
{
    return kind == TLS_TEXT_CRL ? CRL_TEXT_MAX : CERT_TEXT_MAX;
}

/* A folder, a socket or a loop of links is a mistake in the document, not a failure of the file system. */
static bool names_no_file(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? !S_ISREG(st.st_mode) : errno == ELOOP || errno == ENAMETOOLONG;
}

static void read_texts(void *data)
{
    struct file_texts *t = data;

    for (size_t i = 0; i < TLS_TEXTS; i++) {
        const struct look now = look_at(t->paths[i]);

        t->has_changed |= !same_look(&now, &t->looks[i]);
        t->looks[i] = now;
    }
    for (size_t i = 0; i < TLS_TEXTS && t->has_changed; i++) {
        struct err err;

        t->is_unread[i] = t->paths[i] && file_read(t->paths[i], &t->texts[i], &err);
        encoding_convert(&t->texts[i]);
        if (t->is_unread[i] && names_no_file(t->paths[i]))
            err.code = ERR_INVALID;
        if (t->is_unread[i] && t->err.code == ERR_NONE)
            t->err = err;
    }
}

static void file_texts_free(void *data)
{
    struct file_texts *t = data;

    for (size_t i = 0; i < TLS_TEXTS; i++) {
        if (t->texts[i].p)
            key_wipe(t->texts[i].p, t->texts[i].n); /* only keys need it */
        buf_done(&t->texts[i]);
        mem_free(t->paths[i]);
    }
    mem_free(t);
}

static const char *name_of(const struct entry *e)
{
    static const enum tls_text_kind kinds[] = {TLS_TEXT_CERT, TLS_TEXT_CA, TLS_TEXT_CRL};

    for (size_t i = 0; i < COUNT(kinds); i++) {
        if (e->paths[kinds[i]])
            return e->paths[kinds[i]];
    }
    return "a Credential";
}

static const char *roots_name(const struct entry *e)
{
    return e->paths[TLS_TEXT_CA] ? e->paths[TLS_TEXT_CA] : "a Credential";
}

static void fail(struct entry *e, const char *why)
{
    if (e->failure && strcmp(e->failure, why) == 0)
        return;
    log_error("tls of a rule: %s", why);
    mem_free(e->failure);
    e->failure = str_dup(str_from(why));
}

static void drop_text(struct str *text)
{
    if (text->p)
        key_wipe((char *)(uintptr_t)text->p, text->n);
    str_free(*text);
    *text = STR_NONE;
}

static bool is_usable(const struct creds_texts *t)
{
    struct err ignored;
    struct creds *c = creds_make(t, &ignored);
    bool is_made = c != NULL;

    creds_unref(c);
    return is_made;
}

/* The source of the first text that is unusable by itself, in the order of creds_make. */
static const char *faulty_name(const struct entry *e, const struct str texts[TLS_TEXTS])
{
    enum tls_text_kind kind = TLS_TEXT_CERT;

    if (!is_usable(&(struct creds_texts){.roots = texts[TLS_TEXT_CA]}))
        kind = TLS_TEXT_CA;
    else if (!is_usable(&(struct creds_texts){.crl = texts[TLS_TEXT_CRL]}))
        kind = TLS_TEXT_CRL;
    else if (texts[TLS_TEXT_CERT_2].n > 0 &&
             is_usable(&(struct creds_texts){.shown = {{texts[TLS_TEXT_CERT], texts[TLS_TEXT_KEY]}}}))
        kind = TLS_TEXT_CERT_2;
    return e->paths[kind] ? e->paths[kind] : "a Credential";
}

/* Put these texts in force, or change nothing. */
static int install(struct entry *e, const struct str texts[TLS_TEXTS], struct err *err)
{
    struct creds_texts all = {.shown = {{texts[TLS_TEXT_CERT], texts[TLS_TEXT_KEY]},
                                        {texts[TLS_TEXT_CERT_2], texts[TLS_TEXT_KEY_2]}},
                              .roots = texts[TLS_TEXT_CA],
                              .crl = texts[TLS_TEXT_CRL]};
    struct creds *c;

    for (size_t i = 0, at = 2; i < e->further_count && at < CREDS_SHOWN_MAX; i += 2, at++) {
        all.shown[at].chain = e->further[i];
        all.shown[at].key = e->further[i + 1];
    }
    c = creds_make(&all, err);
    if (!c)
        return err_wrap(err, "%s", faulty_name(e, texts));
    if (creds_unread_roots(c).n > 0)
        log_warn("tls of a rule: %s: authorities that cannot be read are left out: %.*s", roots_name(e), STR_ARG(creds_unread_roots(c)));
    proxy_set_creds(e->files->proxy, e->key, c);
    creds_unref(e->creds);
    e->creds = c;
    return 0;
}

/* Take the files from `first` to `last` together, and keep the other texts. An empty file is refused,
 * because an empty list would revoke nobody. */
static int take_files(struct entry *e, const struct file_texts *t, enum tls_text_kind first,
                      enum tls_text_kind last, struct err *err)
{
    struct str texts[TLS_TEXTS];
    bool is_new = !e->creds;

    memcpy(texts, e->texts, sizeof(texts));
    for (size_t i = first; i <= last; i++) {
        if (!e->paths[i])
            continue;
        texts[i] = buf_str(&t->texts[i]);
        if (t->is_unread[i]) {
            *err = t->err;
            return -1;
        }
        if (texts[i].n == 0)
            return err_set(err, ERR_INVALID, "%s is empty", e->paths[i]);
        is_new |= !str_eq(texts[i], e->texts[i]);
    }
    if (is_new && install(e, texts, err))
        return -1;
    for (size_t i = first; is_new && i <= last; i++) {
        if (e->paths[i]) {
            drop_text(&e->texts[i]);
            e->texts[i] = str_copy(texts[i]);
        }
    }
    return 0;
}

/* One bad file must not hold back the others: a renewal that is half done would delay a revocation. */
static void take_all_files(struct entry *e, const struct file_texts *t)
{
    static const enum tls_text_kind parts[][2] = {{TLS_TEXT_CA, TLS_TEXT_CA},
                                                  {TLS_TEXT_CRL, TLS_TEXT_CRL},
                                                  {TLS_TEXT_CERT, TLS_TEXT_KEY},
                                                  {TLS_TEXT_CERT_2, TLS_TEXT_KEY_2}};
    struct err err;

    if (take_files(e, t, TLS_TEXT_CA, TLS_TEXT_KEY_2, &err) == 0) {
        mem_free(e->failure);
        e->failure = NULL;
        return;
    }
    fail(e, err.text);
    for (size_t i = 0; e->creds && i < COUNT(parts); i++)
        (void)take_files(e, t, parts[i][0], parts[i][1], &err); /* the failure is reported above */
}

static void end_reader(struct entry *e)
{
    e->reader = NULL;
    e->files->reader_count--;
    task_wake(&e->files->task, N_READ);
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    const struct file_texts *t = data;
    struct entry *e = owner;

    end_reader(e);
    e->is_read = !failure && t->err.code == ERR_NONE;
    e->is_answered = !failure && t->err.code != ERR_IO;
    if (failure) {
        fail(e, failure->text);
    } else if (t->has_changed) {
        memcpy(e->looks, t->looks, sizeof(e->looks));
        take_all_files(e, t);
    }
}

static void start_reader(struct entry *e)
{
    struct file_texts *t = MEM_NEW(struct file_texts);
    struct offload_job job = {.data = t, .work = read_texts, .release = file_texts_free};
    struct buf subject;

    buf_init(&subject, ERR_TEXT_MAX / 2);
    buf_adds(&subject, "the file system of");
    t->has_changed = !e->is_read;
    for (size_t i = 0; i < TLS_TEXTS; i++) {
        t->looks[i] = e->looks[i];
        buf_init(&t->texts[i], most_bytes((enum tls_text_kind)i));
        if (!e->paths[i])
            continue;
        t->paths[i] = str_dup(str_from(e->paths[i]));
        buf_printf(&subject, " %s", e->paths[i]);
    }
    job.subject = buf_str(&subject);
    e->is_due = false;
    e->files->reader_count++;
    e->reader = offload_start(e->files->task.loop, &job, READ_MS, on_read, e);
    buf_done(&subject);
}

static void drop_texts(struct entry *e)
{
    for (size_t i = 0; i < TLS_TEXTS; i++)
        drop_text(&e->texts[i]);
    for (size_t i = 0; i < e->further_count; i++)
        drop_text(&e->further[i]);
}

static bool has_files(const struct entry *e)
{
    for (size_t i = 0; i < TLS_TEXTS; i++) {
        if (e->paths[i])
            return true;
    }
    return false;
}

static struct entry *entry_new(struct tls_files *f, const struct tls_material *m)
{
    struct entry *e = MEM_NEW(struct entry);

    e->files = f;
    e->key = str_copy(m->creds);
    for (size_t i = 0; i < TLS_TEXTS; i++) {
        e->paths[i] = m->texts[i].file.n ? str_dup(m->texts[i].file) : NULL;
        e->texts[i] = str_copy(m->texts[i].pem);
    }
    e->further = mem_zalloc((m->further_count + 1) * sizeof(*e->further));
    e->further_count = m->further_count;
    for (size_t i = 0; i < m->further_count; i++)
        e->further[i] = str_copy(m->further[i].pem);
    if (m->system_authorities)
        e->paths[TLS_TEXT_CA] = str_dup(str_from(web_client_authorities()));
    return e;
}

static void entry_free(struct entry *e)
{
    if (e->reader) {
        offload_cancel(e->reader);
        end_reader(e);
    }
    str_free(e->key);
    creds_unref(e->creds);
    mem_free(e->failure);
    drop_texts(e);
    mem_free(e->further);
    for (size_t i = 0; i < TLS_TEXTS; i++)
        mem_free(e->paths[i]);
    mem_free(e);
}

typedef void material_fn(struct tls_files *f, const struct tls_material *m);

static void each_material(struct tls_files *f, const struct snapshot *s, material_fn *fn)
{
    for (size_t i = 0; i < s->cluster_count; i++) {
        if (s->clusters[i]->origination)
            fn(f, &s->clusters[i]->origination->material);
    }
    for (size_t i = 0; i < s->listener_count; i++) {
        const struct tls_termination *t = s->listeners[i]->tls;

        if (t && t->client != TLS_CLIENT_MESH)
            fn(f, &t->material);
    }
}

static void need(struct tls_files *f, const struct tls_material *m)
{
    struct entry *e;
    struct err err;

    if (m->creds.n == 0 || map_get(&f->entries, m->creds)) /* there is none, as the compiler has told; or it was read */
        return;
    e = entry_new(f, m);
    map_put(&f->entries, m->creds, e);
    if (!has_files(e)) { /* it is not read again: another text has another key */
        if (install(e, e->texts, &err))
            fail(e, err.text);
        drop_texts(e);
    } else if (f->is_slow) {
        e->is_due = true;
        task_wake(&f->task, N_READ);
    } else {
        start_reader(e);
        offload_hurry(e->reader, f->is_serving ? FIRST_READ_MS : READ_MS);
        f->is_slow = e->reader != NULL;
    }
}

void tls_files_need(struct tls_files *f, const struct snapshot *s)
{
    f->is_slow = false;
    each_material(f, s, need);
}

int tls_files_begin_serving(struct tls_files *f, struct err *err)
{
    const struct map_entry *m;

    f->is_serving = true;
    for (size_t i = 0; (m = map_each(&f->entries, &i));) {
        const struct entry *e = m->value;

        if (has_files(e) && !e->is_answered && e->failure)
            return err_set(err, ERR_IO, "%s", e->failure);
        if (has_files(e) && !e->is_answered)
            return err_set(err, ERR_IO, "the file system of %s does not answer", name_of(e));
    }
    return 0;
}

static void keep(struct tls_files *f, const struct tls_material *m)
{
    struct entry *e = map_get(&f->entries, m->creds);

    if (e)
        e->unused = 0;
}

void tls_files_keep(struct tls_files *f, const struct snapshot *s)
{
    struct map_entry *m;

    for (size_t i = 0; (m = map_each(&f->entries, &i));)
        ((struct entry *)m->value)->unused++;
    each_material(f, s, keep);
    for (size_t i = 0; (m = map_each(&f->entries, &i));) {
        struct entry *e = m->value;

        if (e->unused < UNUSED_MAX)
            continue;
        proxy_drop_creds(f->proxy, m->key);
        map_del(&f->entries, m->key);
        entry_free(e);
    }
    if (f->entries.count == 0)
        timer_stop(&f->timer);
    else if (!f->timer.at_ms) /* frequent snapshots must not put it off */
        timer_in(&f->timer, TLS_FILES_LOOK_MS);
}

/* The key of what Credentials hold begins with "credential:USE:NAMESPACE/NAME ". */
static void put_source(struct buf *out, struct str key, const struct entry *e)
{
    struct str rest = key, word;

    if (e->paths[TLS_TEXT_CERT] || !str_starts(key, STR("credential:"))) {
        buf_adds(out, name_of(e));
        return;
    }
    (void)str_next(&key, ' ', &rest);
    while (str_cut(&rest, ':', &word))
        continue;
    buf_printf(out, "Credential %.*s", STR_ARG(rest));
}

void tls_files_each(const struct tls_files *f, tls_files_fn *fn, void *arg)
{
    const struct map_entry *m;
    struct buf source;

    buf_init(&source, ERR_TEXT_MAX);
    for (size_t i = 0; f && (m = map_each(&f->entries, &i));) {
        const struct entry *e = m->value;

        if (e->unused > 0)
            continue;
        buf_clear(&source);
        put_source(&source, m->key, e);
        fn(arg, buf_str(&source), e->creds, e->failure);
    }
    buf_done(&source);
}

static void run(struct task *t, unsigned notes)
{
    struct tls_files *f = CONTAINER(t, struct tls_files, task);
    const struct map_entry *m;

    for (size_t i = 0; (m = map_each(&f->entries, &i));) {
        struct entry *e = m->value;

        e->is_due |= (notes & N_LOOK) && has_files(e);
        if (e->is_due && !e->reader && f->reader_count < READS_MAX)
            start_reader(e);
    }
    if (notes & N_LOOK)
        timer_in(&f->timer, TLS_FILES_LOOK_MS);
}

struct tls_files *tls_files_new(struct loop *l, struct proxy *p)
{
    struct tls_files *f = MEM_NEW(struct tls_files);

    f->proxy = p;
    task_init(&f->task, l, run);
    timer_init(&f->timer, &f->task, N_LOOK);
    map_init(&f->entries);
    return f;
}

void tls_files_free(struct tls_files *f)
{
    struct map_entry *m;

    if (!f)
        return;
    timer_stop(&f->timer);
    for (size_t i = 0; (m = map_each(&f->entries, &i));)
        entry_free(m->value);
    task_forget(&f->task);
    map_done(&f->entries);
    mem_free(f);
}
