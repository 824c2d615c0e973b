#include "mesh/kinds/gateway_responses.h"

#include "mesh/base/limits.h"
#include "mesh/kinds/check.h"
#include "mesh/schema/content_coding.h"

#define PAGE_PREFIX STR(ERROR_PAGE_ANNOTATION)

bool gateway_is_response_annotation(struct str key)
{
    return str_eq(key, STR(COMPRESSION_ANNOTATION)) ||
           str_eq(key, STR(COMPRESSION_TYPES_ANNOTATION)) || str_starts(key, PAGE_PREFIX) ||
           str_eq(key, STR(ERROR_PAGE_TYPE_ANNOTATION)) ||
           str_eq(key, STR(INTERCEPT_ERRORS_ANNOTATION));
}

bool gateway_page_statuses(struct str key, unsigned *first, unsigned *last)
{
    struct str rest;
    uint64_t status;

    if (!str_starts(key, PAGE_PREFIX) || key.n != PAGE_PREFIX.n + 3)
        return false;
    rest = str_sub(key, PAGE_PREFIX.n, key.n);
    if (str_eq(rest, STR("4xx")) || str_eq(rest, STR("5xx"))) {
        *first = rest.p[0] == '4' ? 400 : 500;
        *last = *first + 99;
        return true;
    }
    if (!str_uint(rest, 400, 599, &status))
        return false;
    *first = *last = (unsigned)status;
    return true;
}

static bool is_media_type(struct str s)
{
    struct str type;

    return str_is_printable_ascii(s) && !str_has(s, ' ') && !str_has(s, ';') &&
           str_cut(&s, '/', &type) && type.n > 0 && !str_has(type, '*') && s.n > 0 &&
           !str_has(s, '/') && (s.n == 1 || !str_has(s, '*'));
}

static bool is_coding(struct str s)
{
    return content_coding_find(s) != CODING_NONE;
}

static bool is_list_of(struct str list, bool (*is_item)(struct str))
{
    struct str item;

    while (str_cut(&list, ',', &item)) {
        if (!is_item(str_trim(item)))
            return false;
    }
    return is_item(str_trim(list));
}

static bool is_content_type(struct str s)
{
    struct str type;

    return str_is_printable_ascii(s) && is_media_type(str_trim(str_cut(&s, ';', &type) ? type : s));
}

/* Return what the value of an annotation other than a page must be, or NULL if it is valid. */
static const char *expected_value(const struct label *a)
{
    if (str_eq(a->key, STR(COMPRESSION_ANNOTATION)))
        return is_list_of(a->value, is_coding) ? NULL : "a list of zstd, br and gzip, with commas";
    if (str_eq(a->key, STR(COMPRESSION_TYPES_ANNOTATION)))
        return is_list_of(a->value, is_media_type) ? NULL
                                                   : "a list such as \"text/*, application/json\"";
    if (str_eq(a->key, STR(ERROR_PAGE_TYPE_ANNOTATION)))
        return is_content_type(a->value) ? NULL : "a content type such as application/json";
    return str_eq(a->value, STR("true")) || str_eq(a->value, STR("false")) ? NULL : "true or false";
}

static void check_page(const struct check *c, const struct gateway *g, const struct label *a)
{
    unsigned first, last;

    if (!gateway_page_statuses(a->key, &first, &last))
        FAIL(c, g->node, FIND_VALUE,
             "the annotation %.*s must end in a status from 400 to 599, in 4xx or in 5xx",
             STR_ARG(a->key));
    else if (a->value.n == 0 || a->value.n > LIMIT_ERROR_PAGE_BYTES)
        FAIL(c, g->node, FIND_VALUE, "the annotation %.*s must hold a page of 1 to %u bytes",
             STR_ARG(a->key), LIMIT_ERROR_PAGE_BYTES);
}

static bool has_annotation(const struct labels *all, struct str prefix, bool is_exact)
{
    for (size_t i = 0; i < all->count; i++) {
        if (is_exact ? str_eq(all->items[i].key, prefix) : str_starts(all->items[i].key, prefix))
            return true;
    }
    return false;
}

/* Return the annotation without which this one has no effect, if that is missing. */
static const char *missing_companion(const struct labels *all, struct str key)
{
    if (str_starts(key, STR(COMPRESSION_ANNOTATION)))
        return has_annotation(all, STR(COMPRESSION_ANNOTATION), true) ? NULL
                                                                      : COMPRESSION_ANNOTATION;
    return has_annotation(all, PAGE_PREFIX, false) ? NULL : ERROR_PAGE_ANNOTATION "STATUS";
}

static bool serves_http(const struct gateway *g)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];
        bool is_passed = s->tls && (s->tls->mode == SERVER_TLS_PASSTHROUGH ||
                                    s->tls->mode == SERVER_TLS_AUTO_PASSTHROUGH);

        if (str_eq(s->port.protocol, STR("HTTPS")) ? !is_passed
                                                   : str_starts(s->port.protocol, STR("HTTP")) ||
                                                         str_starts(s->port.protocol, STR("GRPC")))
            return true;
    }
    return false;
}

void gateway_check_responses(const struct check *c, const struct gateway *g)
{
    const struct labels *all = &c->m->annotations;

    for (size_t i = 0; i < all->count; i++) {
        const struct label *a = &all->items[i];
        const char *missing;

        if (!gateway_is_response_annotation(a->key))
            continue;
        if (str_starts(a->key, PAGE_PREFIX))
            check_page(c, g, a);
        else if (expected_value(a))
            FAIL(c, g->node, FIND_VALUE, "the annotation %.*s must be %s", STR_ARG(a->key),
                 expected_value(a));
        missing = serves_http(g) ? missing_companion(all, a->key) : "a server of HTTP or HTTPS";
        if (missing)
            WARN_AS(c, FIND_ANNOTATION, g->node, "the annotation %.*s has no effect without %s",
                    STR_ARG(a->key), missing);
    }
}
