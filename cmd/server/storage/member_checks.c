#include "cmd/server/storage/member_checks.h"

#include "cmd/server/storage/grpc_transport.h"
#include "mesh/base/mem.h"
#include "mesh/os/loop.h"
#include "store/etcd/wire.h"

#define TRY_MS        5000
#define GOOD_MS       20000 /* between rounds */
#define FAILING_MS    5000
#define REQUEST_BYTES 1024u

enum { NOTE_NEWS = 1, NOTE_TIME = 2 };

enum progress { CONNECTING, CONNECTED, ASKED, ENDED };

struct member {
    struct member_checks *checks;
    struct str endpoint;
    void *channel;
    enum progress progress;
    unsigned bad_rounds;
    struct err why;
};

struct member_checks {
    struct arena arena;
    struct etcd_settings settings;
    struct buf request;
    struct task task, *owner;
    unsigned note;
    struct timer timer;
    bool is_in_round, has_run;
    struct member members[ETCD_ENDPOINTS_MAX];
    size_t count;
};

/* `why` is NULL if the member has answered. */
static void end_try(struct member *m, const struct str *why)
{
    if (m->progress == ENDED)
        return;
    m->progress = ENDED;
    m->bad_rounds = why ? m->bad_rounds + 1 : 0;
    if (why)
        (void)err_set(&m->why, ERR_IO, "%.*s", STR_ARG(str_sub(*why, 0, ERR_TEXT_MAX / 4)));
    task_wake(&m->checks->task, NOTE_NEWS);
}

static void fail(struct member *m, const char *why)
{
    struct str text = str_from(why);

    end_try(m, &text);
}

static void on_reply(void *arg, int status, struct str text)
{
    if (status != ETCD_MESSAGE)
        end_try(arg, status == ETCD_OK ? NULL : &text);
}

static void on_channel(void *arg, const struct err *err)
{
    struct member *m = arg;

    if (err)
        fail(m, err->text);
    else if (m->progress == CONNECTING)
        m->progress = CONNECTED;
    task_wake(&m->checks->task, NOTE_NEWS);
}

static void hang_up(struct member *m)
{
    if (m->channel)
        grpc_transport.close(m->channel);
    m->channel = NULL;
}

static void begin_round(struct member_checks *c)
{
    struct err err;

    c->is_in_round = true;
    timer_in(&c->timer, TRY_MS);
    for (struct member *m = c->members; m < c->members + c->count; m++) {
        m->progress = CONNECTING;
        m->channel =
            grpc_transport.open(c->task.loop, &c->settings, m->endpoint, on_channel, m, &err);
        if (!m->channel)
            fail(m, err.text);
    }
}

static void advance(struct member *m, bool is_late)
{
    if (is_late)
        fail(m, "no answer in time");
    if (m->progress == CONNECTED) {
        m->progress = ASKED;
        if (!grpc_transport.call(m->channel, "/etcdserverpb.KV/Range", buf_str(&m->checks->request),
                                 on_reply, m))
            fail(m, "the connection takes no calls");
    }
    if (m->progress == ENDED)
        hang_up(m);
}

static void run(struct task *t, unsigned notes)
{
    struct member_checks *c = CONTAINER(t, struct member_checks, task);
    bool has_ended = true, has_failure = false;

    if (!c->is_in_round) {
        if (notes & NOTE_TIME)
            begin_round(c);
        return;
    }
    for (struct member *m = c->members; m < c->members + c->count; m++) {
        advance(m, notes & NOTE_TIME);
        has_ended &= m->progress == ENDED;
        has_failure |= m->bad_rounds > 0;
    }
    if (!has_ended)
        return;
    c->is_in_round = false;
    c->has_run = true;
    timer_in(&c->timer, has_failure ? FAILING_MS : GOOD_MS);
    task_wake(c->owner, c->note);
}

struct member_checks *member_checks_start(struct loop *l, const struct etcd_settings *s,
                                          struct task *task, unsigned note)
{
    struct member_checks *c = MEM_NEW(struct member_checks);
    struct str list, endpoint;

    arena_init(&c->arena);
    c->settings = etcd_settings_copy(s, &c->arena);
    list = str_from(c->settings.endpoints);
    while (c->count < ETCD_ENDPOINTS_MAX && str_next(&list, ',', &endpoint))
        c->members[c->count++] = (struct member){.checks = c, .endpoint = endpoint};
    buf_init(&c->request, REQUEST_BYTES);
    /* The key need not exist: the read proves a leader and the permission. */
    etcd_write_range(&c->request,
                     (struct etcd_span){.key = arena_printf(&c->arena, "%s/@", s->prefix)}, 0, 0);
    c->owner = task;
    c->note = note;
    task_init(&c->task, l, run);
    timer_init(&c->timer, &c->task, NOTE_TIME);
    task_wake(&c->task, NOTE_TIME);
    return c;
}

void member_checks_stop(struct member_checks *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->count; i++)
        hang_up(&c->members[i]);
    timer_stop(&c->timer);
    task_forget(&c->task);
    buf_done(&c->request);
    arena_done(&c->arena);
    mem_free(c);
}

bool member_checks_have_run(const struct member_checks *c)
{
    return c->has_run;
}

size_t member_checks_failures(const struct member_checks *c, unsigned rounds,
                              struct member_failure out[ETCD_ENDPOINTS_MAX])
{
    size_t count = 0;

    for (size_t i = 0; c && i < c->count; i++) {
        const struct member *m = &c->members[i];

        if (m->bad_rounds >= rounds)
            out[count++] = (struct member_failure){m->endpoint, m->why.text};
    }
    return count;
}

static void stop_loop(struct task *t, unsigned notes)
{
    (void)notes;
    loop_stop(t->loop);
}

static int explain(const struct member_checks *c, struct err *err)
{
    for (size_t i = 0; i < c->count; i++) {
        if (c->members[i].bad_rounds == 0)
            return 0;
    }
    return err_set(err, ERR_IO,
                   "no member of etcd serves this machine (%.*s: %s): check the network, that %s "
                   "signed the members' certificates, and that etcd trusts %s and lets it read %s/",
                   STR_ARG(c->members[0].endpoint), c->members[0].why.text, c->settings.ca_file,
                   c->settings.cert_file, c->settings.prefix);
}

int member_checks_try(const struct etcd_settings *s, struct err *err)
{
    struct member_checks *c;
    struct loop *loop;
    struct task task;
    int rc;

    if (etcd_settings_check(s, err) || grpc_transport_check(s, err))
        return -1;
    loop = loop_new(err);
    if (!loop)
        return -1;
    task_init(&task, loop, stop_loop);
    c = member_checks_start(loop, s, &task, 1);
    loop_run(loop);
    rc = explain(c, err);
    member_checks_stop(c);
    task_forget(&task);
    loop_free(loop);
    return rc;
}
