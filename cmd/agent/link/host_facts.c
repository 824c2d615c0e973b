#include "cmd/agent/link/host_facts.h"

#include "mesh/os/sockdiag.h"
#include "mesh/schema/service_name.h"

struct search {
    const struct self *self;
    uint32_t *inodes; /* for each service; 0: none */
};

/* Of several sockets at one port, take the oldest. Workers may come and go beside it. */
static void note_socket(const struct sockdiag_socket *s, void *arg)
{
    const struct search *search = arg;

    for (size_t i = 0; s->inode > 0 && i < search->self->service_count; i++) {
        const struct local_service *one = &search->self->services[i];
        uint32_t *inode = &search->inodes[i];

        if (one->app.family > ADDR_SOCKET && one->app.port == s->local.port &&
            !addr_eq(&one->listen, &s->local) && (*inode == 0 || s->inode < *inode))
            *inode = s->inode;
    }
}

/* While its port changes, an instance is listed a second time, with the former port. */
static bool is_repeated(const struct self *self, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (str_eq(self->services[i].key, self->services[index].key) &&
            str_eq(self->services[i].instance, self->services[index].instance))
            return true;
    }
    return false;
}

/* Would the socket of its application be listed? Nomad's ports may be forwarded without one. */
static bool needs_socket(const struct self *self, const struct local_service *s)
{
    return s->app.family > ADDR_SOCKET && s->app.port > 0 && !s->is_gateway && s->consul.n == 0 &&
           (s->finds_address || addr_is_loopback(&s->app) || addr_same_ip(&s->app, &self->address));
}

static void write_not_listening(const struct search *search, struct json_writer *w)
{
    const struct self *self = search->self;
    struct buf name;

    buf_init(&name, SIZE_MAX);
    json_array(w, "notListening");
    for (size_t i = 0; i < self->service_count; i++) {
        if (search->inodes[i] > 0 || !needs_socket(self, &self->services[i]) ||
            is_repeated(self, i))
            continue;
        buf_clear(&name);
        service_name_print(&self->services[i], &name);
        json_str(w, NULL, buf_str(&name));
    }
    json_end(w);
    buf_done(&name);
}

static void write_sockets(const struct self *self, struct json_writer *w)
{
    struct search search = {.self = self};
    struct sockdiag table = {0};
    struct arena a;
    struct err err;

    if (self->service_count == 0)
        return;
    arena_init(&a);
    search.inodes = ARENA_ARRAY(&a, self->service_count, uint32_t);
    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_socket, &search, &err) == 0) {
        json_object(w, "sockets");
        for (size_t i = 0; i < self->service_count; i++) {
            const struct local_service *one = &self->services[i];

            if (search.inodes[i] == 0 || is_repeated(self, i))
                continue;
            json_key(w, arena_printf(&a, "%.*s/%.*s %.*s", STR_ARG(one->ns), STR_ARG(one->name),
                                     STR_ARG(one->instance)));
            json_uint(w, NULL, search.inodes[i]);
        }
        json_end(w);
        write_not_listening(&search, w);
    }
    sockdiag_close(&table);
    arena_done(&a);
}

void host_facts_write(const struct self *self, struct json_writer *w)
{
    json_object(w, "facts");
    json_str(w, "locality", self->locality);
    write_sockets(self, w);
    json_end(w);
}
