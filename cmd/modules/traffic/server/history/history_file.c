#include "cmd/modules/traffic/server/history/history_file.h"

#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"
#include "mesh/format/protobuf.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"

#define FILE_BYTES_MAX (4 * HISTORY_BYTES)
#define WRITE_MS       60000

enum { FIELD_HISTORY = 1, FIELD_REST, FIELD_CHECKSUM };

struct write_job {
    char *path;
    struct buf text;
    struct err err;
    int rc;
};

void history_file_init(struct history_file *f, const char *state_dir)
{
    struct buf path;

    buf_init(&path, SIZE_MAX);
    buf_printf(&path, "%s/traffic", state_dir);
    *f = (struct history_file){.path = buf_steal(&path)};
}

void history_file_done(struct history_file *f)
{
    offload_cancel(f->writing);
    problem_clear(&f->not_written);
    mem_free(f->path);
}

static uint64_t checksum(struct str history, struct str rest)
{
    return xxh64(rest, xxh64(history, 0));
}

static struct history *decode(struct str text, int64_t now_ms, struct arena *a, struct node **rest)
{
    struct str history = STR(""), json = STR("");
    uint64_t sum = 0;
    struct err err;

    for (struct protobuf p = protobuf_read(text); protobuf_next(&p);) {
        history = p.field == FIELD_HISTORY ? p.text : history;
        json = p.field == FIELD_REST ? p.text : json;
        sum = p.field == FIELD_CHECKSUM ? p.number : sum;
    }
    if (sum != checksum(history, json) || json_read(arena_str(a, json), a, rest, &err))
        return NULL;
    return history_decode(history, now_ms);
}

struct history *history_file_read(const struct history_file *f, int64_t now_ms, struct arena *a,
                                  struct node **rest)
{
    struct history *h = NULL;
    struct buf text;
    struct err err;

    if (file_is_absent(f->path))
        return NULL;
    buf_init(&text, FILE_BYTES_MAX);
    if (file_read(f->path, &text, &err))
        log_warn("%s; the history of the traffic begins anew", err.text);
    else if (!(h = decode(buf_str(&text), now_ms, a, rest)))
        log_warn("%s is damaged; the history of the traffic begins anew", f->path);
    buf_done(&text);
    return h;
}

static void work(void *data)
{
    struct write_job *job = data;

    job->rc = file_write(job->path, buf_str(&job->text), 0600, &job->err);
}

static void release(void *data)
{
    struct write_job *job = data;

    mem_free(job->path);
    buf_done(&job->text);
    mem_free(job);
}

static void on_written(void *owner, void *data, const struct err *failure)
{
    struct history_file *f = owner;
    const struct write_job *job = data;

    f->writing = NULL;
    if (!failure && job->rc == 0)
        problem_clear(&f->not_written);
    else
        problem_raise_note(&f->not_written,
                           "the history of the traffic is not saved, so a restart would lose some "
                           "of it: %s",
                           failure ? failure->text : job->err.text);
}

void history_file_write(struct history_file *f, struct loop *l, const struct history *h,
                        struct str rest)
{
    struct write_job *job;
    uint64_t sum;
    size_t at;

    if (f->writing)
        return;
    job = MEM_NEW(struct write_job);
    job->path = str_dup(str_from(f->path));
    buf_init(&job->text, SIZE_MAX);
    at = protobuf_begin(&job->text, FIELD_HISTORY);
    history_encode(h, &job->text);
    protobuf_end(&job->text, at);
    sum = checksum(str_sub(buf_str(&job->text), at, job->text.n), rest);
    protobuf_bytes(&job->text, FIELD_REST, rest);
    protobuf_varint(&job->text, FIELD_CHECKSUM, sum);
    f->bytes = job->text.n;
    if (l) {
        f->writing = offload_start(l, &(struct offload_job){str_from(f->path), job, work, release},
                                   WRITE_MS, on_written, f);
        return;
    }
    work(job);
    if (job->rc)
        log_warn("the history of the traffic is not saved: %s", job->err.text);
    release(job);
}
