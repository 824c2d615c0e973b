#include "proxy/wire/stream.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"

void stream_own(struct stream *s, struct task *task, unsigned note_shift)
{
    unsigned waiting = s->noted;

    s->owner = task;
    s->note_shift = note_shift;
    s->noted = 0;
    if (task && waiting)
        task_wake(task, waiting << note_shift);
}

void stream_note(struct stream *s, unsigned bits)
{
    if (s->owner)
        task_wake(s->owner, bits << s->note_shift);
    else
        s->noted |= bits;
}

void stream_add_informational(struct stream *s, const struct http_head *h)
{
    struct informational **at = &s->informational, *i = ARENA_NEW(&s->arena, struct informational);

    *i = (struct informational){.head = *h};
    while (*at)
        at = &(*at)->next;
    *at = i;
    stream_note(s, STREAM_NOTE_HEAD);
}

const struct http_head *stream_informational(struct stream *s)
{
    struct informational *i = s->informational;

    if (!i)
        return NULL;
    s->informational = i->next;
    return &i->head;
}

void stream_init(struct stream *s, struct codec *c)
{
    memset(s, 0, offsetof(struct stream, first));
    s->codec = c;
    arena_init_with(&s->arena, s->first, sizeof(s->first));
    bytes_init(&s->in);
}

void stream_free(struct stream *s)
{
    bytes_done(&s->in);
    arena_done(&s->arena);
    mem_free(s);
}

/* ---- slow bodies ---- */

void pace_count(struct pace *p, int64_t now_ms)
{
    const int64_t passed_ms = MIN(now_ms - p->at_ms, PACE_LOOK_MS); /* none was awaited before */
    const int64_t earned_ms = (int64_t)(p->bytes * 1000 / LIMIT_BODY_BYTES_PER_S);
    const int64_t behind_ms = MAX(p->behind_ms + passed_ms - earned_ms, 0);

    *p = (struct pace){.at_ms = now_ms,
                       .behind_ms = MIN(behind_ms, LIMIT_BODY_MS),
                       .silent_ms = p->bytes ? 0 : p->silent_ms + passed_ms};
}

bool pace_is_slow(const struct pace *p, struct stream *s)
{
    const bool is_late = s->in_head.framing == HTTP_BODY_LENGTH
                             ? p->behind_ms == LIMIT_BODY_MS
                             : p->silent_ms >= LIMIT_BODY_MS && !s->out_head_sent;

    if (s->in.n > 0 || (s->in_head.expect_continue && !s->out_continued && s->in_body_bytes == 0))
        s->held_up_ms = p->at_ms;
    return is_late && p->at_ms >= MAX(s->started_ms, s->held_up_ms) + LIMIT_BODY_MS;
}

/* ---- after the connection ---- */

static void dead_send_head(struct stream *s, const struct http_head *h, bool end)
{
    (void)s; /* nobody is there */
    (void)h;
    (void)end;
}

static void dead_send_data(struct stream *s, struct bytes *from, bool end)
{
    (void)s; /* nobody is there */
    (void)end;
    bytes_done(from);
}

static void dead_send_trailers(struct stream *s, const struct http_field *fields, size_t count)
{
    (void)s; /* nobody is there */
    (void)fields;
    (void)count;
}

static size_t dead_room(const struct stream *s)
{
    (void)s; /* whatever comes is dropped */
    return LIMIT_STREAM_HIGH;
}

static void dead_nothing(struct stream *s)
{
    (void)s; /* over already */
}

static const struct codec_ops dead_ops = {
    .send_head = dead_send_head,
    .send_data = dead_send_data,
    .send_trailers = dead_send_trailers,
    .room = dead_room,
    .consumed = dead_nothing,
    .reset = dead_nothing,
    .release = stream_free,
};

struct codec codec_dead = {.ops = &dead_ops};
