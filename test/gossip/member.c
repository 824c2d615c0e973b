/* One member of a pool, for test_gossip.py. It prints membership changes, and leaves when
 * its standard input ends.
 *
 * Usage: member NAME ADDRESS[:PORT] KEY|- [SEED...], with KEY in base64.
 */
#include <stdio.h>
#include <unistd.h>

#include "cmd/modules/gossip/swim/gossip.h"
#include "mesh/base/clock.h"
#include "mesh/base/text.h"
#include "mesh/os/loop.h"

struct program {
    struct loop *loop;
    struct gossip *gossip;
    struct task task;
    struct watch input;
};

static void print_change(void *arg, const struct swim_member *m, enum swim_state before)
{
    static const char *const names[] = {"alive", "suspect", "dead", "left"};

    (void)arg;
    if (m->state == before)
        return;
    (void)printf("%lld %.*s %s\n", (long long)clock_wall_ms(), STR_ARG(m->name), names[m->state]);
    (void)fflush(stdout);
}

static void left(void *arg)
{
    struct program *p = arg;

    loop_stop(p->loop);
}

static void run(struct task *t, unsigned notes)
{
    struct program *p = CONTAINER(t, struct program, task);

    (void)notes; /* input has ended */
    watch_want(&p->input, false, false);
    gossip_leave(p->gossip);
}

static bool read_address(const char *text, struct addr *out)
{
    if (addr_parse(str_from(text), out))
        return true;
    out->port = GOSSIP_PORT;
    return addr_parse_ip(str_from(text), out) && (out->port = GOSSIP_PORT);
}

static bool read_key(const char *text, struct keyring *out)
{
    struct buf b;
    bool good;

    if (*text == '-')
        return true;
    buf_init(&b, AEAD_KEY_MAX);
    good = base64_decode(str_from(text), &b) && aead_is_key_size(b.n);
    if (good) {
        memcpy(out->keys[0].bytes, b.p, b.n);
        out->keys[0].size = (uint8_t)b.n;
        out->count = 1;
    }
    buf_done(&b);
    return good;
}

int main(int argc, char **argv)
{
    struct program p = {0};
    struct gossip_options o = {
        .timing = swim_timing, .changed = print_change, .left = left, .arg = &p};
    struct addr seed;
    struct err err;

    if (argc < 4 || !read_address(argv[2], &o.listen) || !read_key(argv[3], &o.keyring)) {
        (void)fprintf(stderr, "member NAME ADDRESS[:PORT] KEY|- [SEED...]\n");
        return 2;
    }
    o.name = str_from(argv[1]);
    o.address = o.listen;
    p.loop = o.loop = loop_new(&err);
    p.gossip = p.loop ? gossip_new(&o, &err) : NULL;
    if (!p.gossip) {
        (void)fprintf(stderr, "%s\n", err.text);
        return 1;
    }
    for (int i = 4; i < argc; i++) {
        if (read_address(argv[i], &seed))
            gossip_add_address(p.gossip, &seed);
    }
    task_init(&p.task, p.loop, run);
    watch_init(&p.input, &p.task, STDIN_FILENO, 1, 0);
    watch_want(&p.input, true, false);
    loop_run(p.loop);
    gossip_free(p.gossip);
    loop_free(p.loop);
    return 0;
}
