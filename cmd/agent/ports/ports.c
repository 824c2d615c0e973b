#include "cmd/agent/ports/ports.h"

#include "cmd/agent/state/state.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/os/log.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/problems.h"

#define HOLDER_BYTES 200

struct blocked_port {
    struct list_node link;
    struct addr at;
    int64_t since_ms;
    char *holder; /* owned; empty if the program is unknown */
    char *why;    /* owned; a sentence */
};

struct ports {
    struct agent_state *agent;
    struct list_node all;
};

struct ports *ports_new(struct agent_state *a)
{
    struct ports *p = MEM_NEW(struct ports);

    p->agent = a;
    list_init(&p->all);
    return p;
}

static void drop(struct blocked_port *x)
{
    list_remove(&x->link);
    mem_free(x->holder);
    mem_free(x->why);
    mem_free(x);
}

void ports_free(struct ports *p)
{
    while (p && !list_is_empty(&p->all))
        drop(CONTAINER(p->all.next, struct blocked_port, link));
    mem_free(p);
}

static void add(struct ports *p, const struct addr *at, const struct err *err)
{
    struct blocked_port *x = MEM_NEW(struct blocked_port);
    char text[ADDR_TEXT_MAX];
    struct buf holder, why;

    addr_format(at, text);
    buf_init(&holder, HOLDER_BYTES);
    buf_init(&why, ERR_TEXT_MAX + HOLDER_BYTES);
    if (err->code == ERR_CONFLICT)
        port_holder(at, &holder);
    if (holder.n)
        buf_printf(&why, "%s is taken by %.*s", text, STR_ARG(buf_str(&holder)));
    else
        buf_printf(&why, "cannot %s", err->text);
    x->at = *at;
    x->since_ms = loop_wall_ms(p->agent->loop);
    x->holder = str_dup(buf_str(&holder));
    x->why = str_dup(buf_str(&why));
    buf_done(&holder);
    buf_done(&why);
    list_push(&p->all, &x->link);
    log_error("%s: what listens there is left out, and tried again every second", x->why);
}

static struct blocked_port *find(struct ports *p, const struct addr *at)
{
    for (struct list_node *l = p->all.next; l != &p->all; l = l->next) {
        struct blocked_port *x = CONTAINER(l, struct blocked_port, link);

        if (addr_eq(&x->at, at))
            return x;
    }
    return NULL;
}

void ports_blocked(void *arg, const struct addr *at, const struct err *why)
{
    struct ports *p = arg;
    struct blocked_port *x = find(p, at);
    char text[ADDR_TEXT_MAX];

    if (why) {
        add(p, at, why);
    } else if (x) {
        addr_format(at, text);
        log_info("%s is not blocked any more", text);
        drop(x);
    }
    agent_notify(p->agent, AGENT_STATUS_CHANGED);
}

void ports_json(const struct ports *p, struct json_writer *w, const char *name)
{
    char at[ADDR_TEXT_MAX];

    json_array(w, name);
    for (struct list_node *l = p->all.next; l != &p->all; l = l->next) {
        const struct blocked_port *x = CONTAINER(l, struct blocked_port, link);

        json_object(w, NULL);
        json_cstr(w, "address", addr_format(&x->at, at));
        json_cstr(w, "holder", x->holder);
        json_cstr(w, "detail", x->why);
        json_time(w, "since", x->since_ms);
        json_end(w);
    }
    json_end(w);
}

void ports_problems(const struct ports *p, struct problems *out)
{
    for (struct list_node *l = p->all.next; l != &p->all; l = l->next)
        problems_add(out, PROBLEM_PORT_TAKEN, "%s", CONTAINER(l, struct blocked_port, link)->why);
}

void ports_write_taken(const struct ports *p, struct json_writer *w)
{
    char at[ADDR_TEXT_MAX];
    size_t count = 0;

    if (list_is_empty(&p->all))
        return;
    json_array(w, "takenPorts");
    for (struct list_node *l = p->all.next; l != &p->all && count++ < PROBLEMS_MAX; l = l->next) {
        const struct blocked_port *x = CONTAINER(l, struct blocked_port, link);

        json_object(w, NULL);
        json_uint(w, "port", x->at.port);
        if (!addr_is_any(&x->at))
            json_cstr(w, "address", addr_format_ip(&x->at, at));
        json_cstr(w, "problem", x->why);
        json_end(w);
    }
    json_end(w);
}
