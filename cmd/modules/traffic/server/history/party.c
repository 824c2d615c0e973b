#include "cmd/modules/traffic/server/history/party.h"

static const char *const party_kinds[] = {
    [PARTY_SERVICE] = "service", [PARTY_GATEWAY] = "gateway", [PARTY_EXTERNAL] = "external",
    [PARTY_HOST] = "host",       [PARTY_ADDRESS] = "address", [PARTY_UNKNOWN] = "unknown"};

void party_write(const struct party *p, struct json_writer *w)
{
    json_cstr(w, "kind", party_kinds[p->kind]);
    json_str_if(w, "namespace", p->ns);
    json_str(w, "name", p->name);
}

struct party party_read(const struct node *n)
{
    for (size_t i = 0; n && i < COUNT(party_kinds); i++) {
        if (str_eq(node_text(n, "kind"), str_from(party_kinds[i])))
            return (struct party){(enum party_kind)i, node_text(n, "namespace"),
                                  node_text(n, "name")};
    }
    return (struct party){0};
}

bool is_entrance(const struct party *p)
{
    return p->kind == PARTY_GATEWAY || p->kind == PARTY_ADDRESS;
}

bool is_same_party(const struct party *a, const struct party *b)
{
    return str_eq(a->name, b->name) && str_eq(a->ns, b->ns);
}

struct str party_label(const struct party *p, struct arena *a)
{
    if (p->ns.n == 0 || p->kind == PARTY_EXTERNAL || str_has(p->name, '.'))
        return p->name;
    return arena_printf(a, "%.*s.%.*s", STR_ARG(p->name), STR_ARG(p->ns));
}

struct str party_key(const struct party *p, struct arena *a)
{
    return arena_printf(a, "%.*s/%.*s", STR_ARG(p->ns), STR_ARG(p->name));
}
