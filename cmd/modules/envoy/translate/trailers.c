/* A filter that removes from the trailers of a request what screen.c removes from its headers,
 * because some servers merge the two. A script would get the trailers only by holding the body. */
#include "cmd/modules/envoy/translate/parts.h"

#include "proxy/http/edge_headers.h"
#include "proxy/http/login_headers.h"

#define TRAILERS_FILTER "weft.trailers"

/* Append the regular expression for all spellings of a name. `star` is as for envoy_regex. */
static void add_spellings(struct buf *regex, struct str name, const char *star)
{
    for (size_t i = 0; i < name.n; i++) {
        if (str_has(STR("-_."), name.p[i]))
            buf_adds(regex, "[-_.]");
        else
            envoy_regex(regex, str_sub(name, i, 1), star);
    }
}

/* Takes `regex`. */
static void remove_matching(struct msg m, struct buf *regex)
{
    msg_text(m,
             "mutations.request_trailers_mutations[].remove_on_match.key_matcher.safe_regex.regex",
             arena_printf(m.arena, "(?i)%.*s", STR_ARG(buf_str(regex))));
    buf_done(regex);
}

static void remove_named(struct msg m, struct str name, enum pattern_kind kind)
{
    struct buf regex;

    if (name.n == 0)
        return;
    buf_init(&regex, SIZE_MAX / 2); /* the size of the documents bounds it */
    buf_adds(&regex, kind == PATTERN_SUFFIX ? ".*" : "");
    add_spellings(&regex, name, NULL);
    buf_adds(&regex, kind == PATTERN_PREFIX ? ".*" : "");
    remove_matching(m, &regex);
}

static void remove_those_of_proxies(struct msg m, bool is_at_edge)
{
    struct buf regex;

    buf_init(&regex, SIZE_MAX / 2);
    add_spellings(&regex, STR("x-envoy-*"), ".*");
    buf_addc(&regex, '|');
    add_spellings(&regex, is_at_edge ? STR("x-forwarded*") : STR("x-forwarded-client-cert"), ".*");
    for (const struct str *name = edge_forwarding_headers; is_at_edge && name->n > 0; name++) {
        buf_addc(&regex, '|');
        add_spellings(&regex, *name, NULL);
    }
    remove_matching(m, &regex);
}

void envoy_trailers(struct translator *t, struct msg manager, const struct listener *l)
{
    struct msg m;

    if (l->kind == LISTENER_OUTBOUND)
        return;
    (void)envoy_table_filter(manager, STR(TRAILERS_FILTER), MSG_HEADER_MUTATION_FILTER, false);
    m = envoy_table_entry(t, STR(TRAILERS_FILTER), MSG_HEADER_MUTATION_PER_ROUTE);
    remove_those_of_proxies(m, l->kind == LISTENER_GATEWAY);
    for (size_t i = 0; i < l->token_count; i++) {
        remove_named(m, l->tokens[i].payload_header, PATTERN_EXACT);
        for (size_t k = 0; k < l->tokens[i].output_count; k++)
            remove_named(m, l->tokens[i].outputs[k].header, PATTERN_EXACT);
    }
    for (size_t i = 0; login_is_guarded(l) && i < l->authorizer_count; i++) {
        for (size_t k = 0; k < l->authorizers[i].upstream_headers.count; k++) {
            const struct pattern *p = &l->authorizers[i].upstream_headers.items[k];

            if (login_pattern_is_specific(p) && !login_keeps(p->text))
                remove_named(m, p->text, p->kind);
        }
    }
}
