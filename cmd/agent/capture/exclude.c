#include "cmd/agent/capture/exclude.h"

/* One list that is being read. `add` takes an item as element `i`; false: it is none.
 * Without `add`, the items are names of users or groups. */
struct list_reader {
    const char *key, *wanted;
    size_t size;
    bool (*add)(struct str item, void *element);
};

static bool add_ports(struct str item, void *element)
{
    struct port_range *out = element;
    struct str rest = item, first;
    uint64_t from, to;

    if (!str_cut(&rest, '-', &first))
        first = rest;
    if (!str_uint(str_trim(first), 1, UINT16_MAX, &from) ||
        !str_uint(str_trim(rest), from, UINT16_MAX, &to))
        return false;
    *out = (struct port_range){(uint16_t)from, (uint16_t)to};
    return true;
}

static bool add_range(struct str item, void *element)
{
    return cidr_parse(item, element);
}

static const struct list_reader outbound_ports = {"exclude_outbound_ports",
                                                  "a port or a range such as 6000-6010",
                                                  sizeof(struct port_range), add_ports},
                                outbound_ranges = {"exclude_outbound_ranges",
                                                   "an address or a range such as 10.0.0.0/8",
                                                   sizeof(struct cidr), add_range},
                                outbound_users = {"exclude_outbound_users",
                                                  "a user of this host, nor a number",
                                                  sizeof(uint32_t), NULL},
                                outbound_groups = {"exclude_outbound_groups",
                                                   "a group of this host, nor a number",
                                                   sizeof(uint32_t), NULL},
                                inbound_ports = {"exclude_inbound_ports",
                                                 "a port or a range such as 6000-6010",
                                                 sizeof(struct port_range), add_ports};

/* *out and *count stay as they are where there is nothing. */
static int read_list(const struct list_reader *r, const char *text, exclude_id_fn *find_id,
                     struct arena *a, void **out, size_t *count, struct err *err)
{
    struct str list = str_from(text), item;
    char *elements;
    size_t n = 0;

    if (str_trim(list).n == 0)
        return 0;
    elements = arena_array(a, EXCLUDE_MAX, r->size);
    while (str_next(&list, ',', &item)) {
        void *element = elements + n * r->size;
        struct err lookup = {0};

        item = str_trim(item);
        if (n == EXCLUDE_MAX)
            return err_set(err, ERR_LIMIT, "%s: more than %u entries", r->key, EXCLUDE_MAX);
        if (item.n > 0 &&
            (r->add ? r->add(item, element) : find_id && !find_id(item, element, &lookup)))
            n++;
        else if (lookup.code == ERR_IO)
            return err_set(err, ERR_IO, "%s: %s; try again, or write the number", r->key,
                           lookup.text);
        else
            return err_set(err, ERR_INVALID, "%s: \"%.*s\" is not %s", r->key, STR_ARG(item),
                           r->wanted);
    }
    *out = elements;
    *count = n;
    return 0;
}

int exclude_read(const struct exclude_texts *t, exclude_id_fn *find_user, exclude_id_fn *find_group,
                 struct arena *a, struct capture_exclude *out, struct err *err)
{
    struct capture_exclude x = {0};
    void *ports = NULL, *ranges = NULL, *users = NULL, *groups = NULL, *inbound = NULL;

    if (read_list(&outbound_ports, t->outbound_ports, NULL, a, &ports, &x.port_count, err) ||
        read_list(&outbound_ranges, t->outbound_ranges, NULL, a, &ranges, &x.range_count, err) ||
        read_list(&outbound_users, t->outbound_users, find_user, a, &users, &x.user_count, err) ||
        read_list(&outbound_groups, t->outbound_groups, find_group, a, &groups, &x.group_count,
                  err) ||
        read_list(&inbound_ports, t->inbound_ports, NULL, a, &inbound, &x.inbound_count, err))
        return -1;
    x.ports = ports;
    x.ranges = ranges;
    x.users = users;
    x.groups = groups;
    x.inbound = inbound;
    *out = x;
    return 0;
}

bool exclude_has_inbound(const struct capture_exclude *x, uint16_t port)
{
    for (size_t i = 0; i < x->inbound_count; i++) {
        if (port >= x->inbound[i].first && port <= x->inbound[i].last)
            return true;
    }
    return false;
}

void exclude_print(const struct capture_exclude *x, struct buf *out)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < x->port_count; i++)
        buf_printf(out, "port %u-%u ", x->ports[i].first, x->ports[i].last);
    for (size_t i = 0; i < x->range_count; i++)
        buf_printf(out, "range %s/%u ", addr_format_ip(&x->ranges[i].base, text),
                   x->ranges[i].bits);
    for (size_t i = 0; i < x->user_count; i++)
        buf_printf(out, "user %u ", x->users[i]);
    for (size_t i = 0; i < x->group_count; i++)
        buf_printf(out, "group %u ", x->groups[i]);
}
