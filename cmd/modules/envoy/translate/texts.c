/* The limits that Envoy puts on texts which come from documents. One text beyond them would
 * cost a whole listener, route table or cluster, so it becomes "-" and a problem. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/kinds/common.h"

#define HEADER_MAX 16384u

/* None of these may have NUL, CR or LF. `within` is the field that has the message; NULL: any. */
static const struct {
    const char *within, *field;
    size_t max; /* 0: no limit */
} limits[] = {
    {"header", "key", HEADER_MAX},
    {"header", "value", HEADER_MAX},
    {"headers_to_add", "key", HEADER_MAX},
    {"headers_to_add", "value", HEADER_MAX},
    {"initial_metadata", "key", HEADER_MAX},
    {"initial_metadata", "value", HEADER_MAX},
    {"attributes", "name", HEADER_MAX},
    {"attributes", "value", HEADER_MAX},
    {"envoy_grpc", "authority", HEADER_MAX},
    {"query_parameters", "name", 1024},
    {NULL, "sni", 255},
    {"header", "name", 0},
    {"headers", "name", 0},
    {"request_header", "name", 0},
    {"from_headers", "name", 0},
    {NULL, "header_name", 0},
    {NULL, "value_prefix", 0},
    {NULL, "forward_payload_header", 0},
    {NULL, "server_name", 0},
    {NULL, "domains", 0},
    {NULL, "host_redirect", 0},
    {NULL, "path_redirect", 0},
    {NULL, "prefix_rewrite", 0},
    {NULL, "host_rewrite_literal", 0},
    {NULL, "substitution", 0},
    {NULL, "request_headers_to_remove", 0},
    {NULL, "response_headers_to_remove", 0},
};

static bool has_line_end(struct str text)
{
    return str_has(text, '\0') || str_has(text, '\r') || str_has(text, '\n');
}

/* Envoy adds no Host header to the requests for these providers. The edits of routes never have
 * one, and no document can add a pseudo-header. */
static bool is_added_host(struct str within, struct str field, struct str text)
{
    return str_eq(field, STR("key")) &&
           (str_eq(within, STR("headers_to_add")) || str_eq(within, STR("initial_metadata"))) &&
           common_is_authority_header(text);
}

static void replace_text(struct translator *t, struct str resource, struct str within,
                         struct str field, struct node *n, const char *remedy)
{
    /* The text is not shown, since it may be a secret. */
    envoy_problem(t, "%.*s: Envoy gets \"-\" for %.*s.%.*s; %s", STR_ARG(resource), STR_ARG(within),
                  STR_ARG(field), remedy);
    n->text = STR("-");
}

static void check_text(struct translator *t, struct str resource, struct str within,
                       struct str field, struct node *n)
{
    if (is_added_host(within, field, n->text))
        replace_text(t, resource, within, field, n, "remove the header Host from the provider");
    if (n->text.n <= 255 && !has_line_end(n->text)) /* nearly all */
        return;
    for (size_t i = 0; i < COUNT(limits); i++) {
        bool is_long = limits[i].max && n->text.n > limits[i].max;

        if (!str_eq(field, str_from(limits[i].field)) ||
            (limits[i].within && !str_eq(within, str_from(limits[i].within))) ||
            !(is_long || has_line_end(n->text)))
            continue;
        replace_text(t, resource, within, field, n,
                     is_long ? arena_printf(&t->arena, "shorten it to %zu bytes", limits[i].max).p
                             : "remove the line break from it");
    }
}

/* `n` is the value of `field`, or an element of it. */
static void check_value(struct translator *t, struct str resource, struct str within,
                        struct str field, struct node *n)
{
    if (n->kind == NODE_STRING)
        check_text(t, resource, within, field, n);
    if (str_eq(field, STR("json_format")) ||
        str_eq(field, STR("key_values"))) /* users name their members */
        return;
    for (struct node *c = n->first; c; c = c->next) {
        if (n->kind == NODE_LIST)
            check_value(t, resource, within, field, c);
        else
            check_value(t, resource, field, c->key, c);
    }
}

void envoy_check_texts(struct translator *t, struct str resource, struct node *message)
{
    check_value(t, resource, STR_NONE, STR_NONE, message);
}
