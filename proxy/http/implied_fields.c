#include "proxy/http/implied_fields.h"

#include "mesh/base/bounded.h"

/* As in Envoy, a request has no transfer-encoding, so a head has at most five of these. */
static const struct str names[] = {STR_INIT("content-length"), STR_INIT("transfer-encoding"),
                                   STR_INIT("expect"),         STR_INIT("te"),
                                   STR_INIT("upgrade"),        STR_INIT("connection")};

static bool has_hop_field(const struct http_head *h, struct str name, struct str *value)
{
    return h->hop_fields && http_field_get(h, name, value);
}

/* Return the value, or empty if there is none. */
static struct str value_of(const struct http_head *h, struct str name, char scratch[STR_UINT_MAX])
{
    struct str sent;

    if (str_eq(name, STR("content-length")) && h->framing == HTTP_BODY_LENGTH)
        return str_of_uint(h->content_length, scratch);
    if (str_eq(name, STR("content-length")) && h->framing == HTTP_BODY_NONE &&
        has_hop_field(h, name, &sent))
        return STR("0");
    if (str_eq(name, STR("transfer-encoding")) && h->framing == HTTP_BODY_CHUNKED &&
        !h->is_request && h->version == 11)
        return STR("chunked");
    if (str_eq(name, STR("expect")) && has_hop_field(h, name, &sent))
        return sent;
    if (str_eq(name, STR("te")) && has_hop_field(h, name, &sent) && str_contains(sent, "trailers"))
        return STR("trailers");
    if (str_eq(name, STR("upgrade")))
        return h->upgrade;
    if (str_eq(name, STR("connection")) && h->upgrade.n > 0)
        return has_hop_field(h, name, &sent) ? sent : STR("upgrade");
    return STR_NONE;
}

bool implied_field_get(const struct http_head *h, struct str name, struct str *value,
                       char scratch[STR_UINT_MAX])
{
    const struct str found = value_of(h, name, scratch);

    if (found.n == 0 || http_count(h, name) > 0)
        return false;
    *value = found;
    return true;
}

void implied_fields_of(const struct http_head *h, struct implied_fields *out)
{
    struct str value;

    out->count = 0;
    for (size_t i = 0; i < COUNT(names) && out->count < IMPLIED_FIELDS_MAX; i++) {
        if (implied_field_get(h, names[i], &value, out->length))
            NEXT_IN(out->items, out->count) = (struct http_field){names[i], value};
    }
}
