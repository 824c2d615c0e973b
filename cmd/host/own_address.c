#include "cmd/host/own_address.h"

#include "mesh/format/json_writer.h"
#include "mesh/os/local_address.h"
#include "mesh/os/loop.h"
#include "mesh/os/resolver.h"

struct question {
    struct loop *loop;
    struct resolver_answer answer;
};

static void on_found(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct question *q = arg;

    (void)err; /* the call that follows reports it */
    if (answer)
        q->answer = *answer;
    loop_stop(q->loop);
}

void own_address_write(const char *endpoint, struct json_writer *w)
{
    char text[ADDR_TEXT_MAX];
    struct resolver *resolver;
    struct addr own;
    struct err err;
    struct question q = {.loop = loop_new(&err)};

    if (!q.loop)
        return;
    resolver = resolver_new(q.loop, NULL, 0);
    (void)resolver_find(resolver, endpoint, on_found, &q); /* it ends by itself */
    loop_run(q.loop);
    resolver_free(resolver);
    loop_free(q.loop);
    if (q.answer.count == 0 || !local_address_towards(&q.answer.addrs[0], &own))
        return;
    json_cstr(w, "localAddress", addr_format_ip(&own, text));
    json_array(w, "dialled");
    for (size_t i = 0; i < q.answer.count; i++)
        json_cstr(w, NULL, addr_format(&q.answer.addrs[i], text));
    json_end(w);
}
