/* The part of libevent that mesh/os/loop.c uses. Its callbacks add and remove no event. */
#include "test/sim/system/parts.h"

struct event_base {
    struct list_node events;
};

struct event {
    struct list_node link;
    struct event_base *base;
    struct description **descriptor;
    int fd;
    short what;
    event_callback_fn callback;
    void *arg;
};

struct event_base *sim_event_base_new_with_config(const struct event_config *config)
{
    struct event_base *b = sim_calloc(1, sizeof(*b));

    list_init(&b->events);
    return b;
}

void sim_event_base_free(struct event_base *b)
{
    while (!list_is_empty(&b->events))
        list_remove(b->events.next);
    sim_free(b);
}

struct event *sim_event_new(struct event_base *b, int fd, short what, event_callback_fn callback,
                            void *arg)
{
    struct event *e = sim_malloc(sizeof(*e));

    *e = (struct event){.base = b,
                        .descriptor = &current->process->descriptors[fd],
                        .fd = fd,
                        .what = what,
                        .callback = callback,
                        .arg = arg};
    list_init(&e->link);
    return e;
}

int sim_event_add(struct event *e, const struct timeval *timeout)
{
    assert(!timeout && list_is_empty(&e->link));
    list_push(&e->base->events, &e->link);
    return 0;
}

int sim_event_del(struct event *e)
{
    list_remove(&e->link);
    return 0;
}

void sim_event_free(struct event *e)
{
    list_remove(&e->link);
    sim_free(e);
}

static bool is_active(const struct event *e)
{
    return *e->descriptor &&
           (description_poll(*e->descriptor) & ((e->what & EV_READ) ? POLLIN : POLLOUT));
}

static bool has_active(void *arg)
{
    struct event_base *b = arg;

    EACH_LINKED (struct event, e, &b->events) {
        if (is_active(e))
            return true;
    }
    return false;
}

static int64_t next_expiry_us(struct event_base *b)
{
    int64_t at_us = NEVER;

    EACH_LINKED (struct event, e, &b->events) {
        if (*e->descriptor && (*e->descriptor)->expiry_us)
            at_us = MIN(at_us, (*e->descriptor)->expiry_us);
    }
    return at_us;
}

int sim_event_base_loop(struct event_base *b, int flags)
{
    if ((flags & EVLOOP_NONBLOCK) || has_active(b))
        thread_sleep(0); /* other threads run between any two turns */
    else
        thread_wait(has_active, b, next_expiry_us(b));
    EACH_LINKED (struct event, e, &b->events) {
        if (!is_active(e))
            continue;
        (*e->descriptor)->expiry_us = 0; /* the event of a timer is edge-triggered */
        e->callback(e->fd, e->what, e->arg);
    }
    return 0;
}
